package operator

import (
	"context"

	"ringside/sidecar/admin"
	"ringside/sidecar/config"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/internal/tables"
	"ringside/sidecar/topology"
)

// inspectNothingCached is for a cluster without a cached table. It warns if the cluster should have some, and
// otherwise asks no shard.
func (o *Overseer) inspectNothingCached(t *topology.Topology) (f findings) {
	if !shouldCache(t.Results(), o.reporter.Shards.Caches.Loaded().Postgres) {
		return f
	}
	ctx, cancel := context.WithTimeout(context.Background(), feed.Timeout)
	defer cancel()
	if survey := o.reporter.Tables.SurveyCache(ctx, t, nil); survey.Err == nil { // a silent shard is reported anyway
		f.warn(nothingCachedWarnings(t, survey.ApplicationTables())...)
	}
	return f
}

// shouldCache reports whether an operator has asked for cached results. The file, which may be nil, counts only while
// no table was ever cached, since an operator has taken them out otherwise.
func shouldCache(results topology.Results, file *config.Postgres) bool {
	fileAsks := file != nil && (file.CacheNewTables || len(file.CachedTables) > 0)
	return results.Follows || fileAsks && results.Since == 0
}

// nothingCachedWarnings says why none of the application's tables is cached, unless it has none or all are excluded.
func nothingCachedWarnings(t *topology.Topology, all []tables.CacheCandidate) []admin.Problem {
	var fit []string
	var unfit []tables.CacheCandidate
	for _, table := range all {
		switch {
		case t.Results().Excludes(table.Name):
		case table.Reason == "":
			fit = append(fit, table.Name)
		default:
			unfit = append(unfit, table)
		}
	}
	p := admin.Problem{Kind: admin.TableUncached, What: "no result is cached, since no table is"}
	switch {
	case len(fit) > 0 && t.Results().Follows:
		p.Detail = "not enrolled yet: " + admin.FewNames(fit)
		p.Cure = "wait until the migration has ended, or " + tables.FollowCure(t)
	case len(fit) > 0:
		p.Detail = "postgres.cached_tables and cache_new_tables count only at a cluster's first start"
		p.Cure = tables.FollowCure(t) + "; or remove those keys"
	case len(unfit) > 0:
		p.Detail = "none can be cached; " + unfit[0].Name + ", for one, because " + unfit[0].Reason
		p.Cure = unfit[0].Cure
	default:
		return nil
	}
	return []admin.Problem{p}
}
