package operator

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"ringside/internal/display"
	"ringside/internal/finding"
	"ringside/internal/nearcache"
	"ringside/internal/tabletoken"
	"ringside/shard/cdc"
	"ringside/sidecar/admin"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/internal/tables"
	"ringside/sidecar/topology"
)

// triggerPatience is how long a cached table may lack its trigger before /status says so.
const triggerPatience = 30 * time.Second

// CachedTables checks and commits an operator's choice of the tables whose results are cached. The supplier then adds
// and drops their triggers, and reconcile.ResultsReconciler settles the records. Set the fields before use. Safe for
// concurrent use.
type CachedTables struct {
	Shards *Shards
	// Following is rows.Follower.States.
	Following func() []cdc.State
}

// Handlers returns the functions behind the admin API's routes for tables: those of Shards, and its own.
func (c *CachedTables) Handlers() admin.Tables {
	h := c.Shards.TableHandlers()
	h.List, h.Cache, h.Uncache = c.list, c.cache, c.uncache
	return h
}

func (c *CachedTables) latest(ctx context.Context) (*topology.Topology, error) {
	if err := c.Shards.requireShards(); err != nil {
		return nil, err
	}
	c.Shards.feed.Refresh(ctx)
	return c.Shards.topology.Current(), nil
}

func (c *CachedTables) cache(
	ctx context.Context, want admin.CacheRequest, near time.Duration,
) (out admin.CacheChange, err error) {
	if err := nearcache.CheckLease(near, c.Shards.Caches.Config.ViewTTL); near != 0 && err != nil {
		return out, &admin.BadChangeError{Reason: "the near lease " + err.Error()}
	}
	t, err := c.latest(ctx)
	if err != nil {
		return out, err
	}
	if want.Follow {
		return c.follow(ctx, t, want.DryRun)
	}
	if _, err := topology.CacheTables(t, near); err != nil { // the format, before anything is said of the tables
		return out, err
	}
	var asked []string // nil: all
	survey := c.Shards.Tables.SurveyCache(ctx, t, append(asked, want.Tables...))
	if survey.Err != nil {
		return out, survey.Err
	}
	if out, err = planCache(t, survey, want, near); err != nil {
		return out, err
	}
	out.Warnings = c.warnings(survey)
	return c.commit(ctx, t, out, want.DryRun, func(t *topology.Topology) (*topology.Topology, error) {
		return topology.CacheTables(t, near, out.Tables...)
	})
}

// follow is cache for all present and later tables. The database may have none yet.
func (c *CachedTables) follow(ctx context.Context, t *topology.Topology, dryRun bool) (admin.CacheChange, error) {
	if err := tables.CheckFollowing(t); err != nil {
		return admin.CacheChange{}, err
	}
	survey := c.Shards.Tables.SurveyCache(ctx, t, nil)
	if survey.Err != nil {
		return admin.CacheChange{}, survey.Err
	}
	out := planAll(survey)
	out.Warnings = c.warnings(survey)
	for _, record := range t.Results().Tables {
		if admin.NewTableCache(record).State == admin.TablePaused {
			out.Notes = append(out.Notes, record.Name+" stays paused")
		}
	}
	return c.commit(ctx, t, out, dryRun, func(t *topology.Topology) (*topology.Topology, error) {
		return tables.StartFollowing(t, out.Tables)
	})
}

func (c *CachedTables) warnings(survey tables.CacheSurvey) []string {
	return unfollowedWarnings(c.Shards.Caches.Config.Invalidation == "off", survey.NotLogical, c.Following())
}

func planAll(survey tables.CacheSurvey) (out admin.CacheChange) {
	var passed map[string][]string
	out.Tables, passed = survey.AllCacheable()
	out.Notes = []string{"passed over ringside's own tables"}
	for _, why := range slices.Sorted(maps.Keys(passed)) {
		out.Notes = append(out.Notes, fmt.Sprintf("passed over %s (%s)", admin.FewNames(passed[why]), why))
	}
	return out
}

func planCache(
	t *topology.Topology, survey tables.CacheSurvey, want admin.CacheRequest, near time.Duration,
) (out admin.CacheChange, err error) {
	if want.All {
		out = planAll(survey)
	}
	for _, name := range want.Tables {
		full, err := survey.Cacheable(name)
		if err != nil {
			return out, err
		}
		out.Tables = append(out.Tables, full)
	}
	slices.Sort(out.Tables)
	if out.Tables = slices.Compact(out.Tables); len(out.Tables) == 0 {
		reason := fmt.Sprintf("shard %s has no table that can be cached", t.Home())
		return out, &topology.Refusal{Reason: strings.Join(append([]string{reason}, out.Notes...), "; ")}
	}
	var wereNear []string
	for _, record := range t.Results().Tables {
		if record.Near > 0 && slices.Contains(out.Tables, record.Name) {
			wereNear = append(wereNear, record.Name)
		}
	}
	switch {
	case near > 0:
		out.Notes = append(out.Notes, fmt.Sprintf("each commit that writes such a table takes %v longer", near))
	case len(wereNear) > 0:
		out.Notes = append(out.Notes, "no longer near, since --near is not given: "+admin.FewNames(wereNear))
	}
	return out, nil
}

// unfollowedWarnings says where writes that bypass the sidecars end no cached result.
func unfollowedWarnings(off bool, notLogical []string, following []cdc.State) (all []string) {
	const effect = "so after a write that bypasses the sidecars only postgres.result_ttl bounds how stale a result is"
	if off {
		return []string{"this sidecar has invalidation: off, " + effect + ": set invalidation: wal, and restart it"}
	}
	if len(notLogical) > 0 {
		all = append(all, fmt.Sprintf("wal_level is not logical on shard %s, %s: "+
			"run ALTER SYSTEM SET wal_level = logical there, and restart the server", admin.FewNames(notLogical), effect))
	}
	for _, s := range following {
		if s.Role == cdc.Off && s.Reason != "" && !slices.Contains(notLogical, s.Shard) {
			all = append(all, fmt.Sprintf("shard %s is not followed (%s), %s: `ringside status` has the cure",
				s.Shard, s.Reason, effect))
		}
	}
	return all
}

func (c *CachedTables) uncache(ctx context.Context, want admin.CacheRequest) (out admin.CacheChange, err error) {
	t, err := c.latest(ctx)
	if err != nil {
		return out, err
	}
	if want.All {
		out.Tables = tables.CachedNames(t)
		if t.Results().Follows {
			out.Notes = []string{"this also ends the caching of new tables"}
		}
		return c.commit(ctx, t, out, want.DryRun, tables.UncacheAll)
	}
	for _, name := range want.Tables {
		// The records come first, since the table may have been dropped, and a shard may be down.
		named := tables.CachedNamed(t, name)
		if len(named) > 1 {
			return out, &topology.Refusal{Reason: fmt.Sprintf("%s may be %s: give the schema too", name, strings.Join(named, " or "))}
		}
		if len(named) == 0 {
			survey := c.Shards.Tables.SurveyCache(ctx, t, []string{name})
			switch table, err := survey.Resolve(name); {
			case err != nil:
				return out, cmp.Or(survey.Err, err)
			case t.Results().Follows: // the enroller may be about to add it
				named = []string{table.Name}
			default:
				out.Notes = append(out.Notes, name+" is not cached")
			}
		}
		out.Tables = append(out.Tables, named...)
	}
	slices.Sort(out.Tables)
	out.Tables = slices.Compact(out.Tables)
	return c.commit(ctx, t, out, want.DryRun, func(t *topology.Topology) (*topology.Topology, error) {
		return tables.Uncache(t, out.Tables)
	})
}

func (c *CachedTables) commit(
	ctx context.Context, t *topology.Topology, out admin.CacheChange, dryRun bool, next feed.Change,
) (_ admin.CacheChange, err error) {
	if !dryRun {
		if t, err = c.Shards.Caches.commit(ctx, admin.Change{}, next); err != nil {
			return admin.CacheChange{}, err
		}
	}
	out.Epoch = t.Epoch
	return out, nil
}

// list adds to the list of Shards how each table is cached.
func (c *CachedTables) list(ctx context.Context) (admin.TableList, error) {
	list, err := c.Shards.listTables(ctx)
	t := c.Shards.topology.Current()
	if err != nil {
		return list, err
	}
	list.CachesNew, list.Excluded = t.Results().Follows, t.Results().Excluded
	if t.Results().Since == 0 {
		return list, nil
	}
	for _, name := range tables.CachedNames(t) {
		if !slices.ContainsFunc(list.Tables, func(table admin.Table) bool { return table.Name == name }) {
			list.Tables = append(list.Tables, admin.Table{Name: name, Kind: admin.TableHome, State: admin.TableReady})
		}
	}
	survey := c.Shards.Tables.SurveyCache(ctx, t, nil)
	for i := range list.Tables {
		table := &list.Tables[i]
		table.Cache = describeCache(shownRecord(t, survey, table.Name), survey.Table(table.Name), survey.Err)
	}
	return list, nil
}

// shownRecord returns the record of a table, or the zero value. One that the enroller is about to take out is shown as
// leaving, since it needs no operator.
func shownRecord(t *topology.Topology, survey tables.CacheSurvey, name string) topology.CachedTable {
	record := t.Token(tabletoken.Of(name))
	lapsed := record.Name != "" && survey.Err == nil && survey.Table(name).Lapsed()
	if lapsed && t.Results().Follows {
		record.State = topology.CacheLeaving
	}
	return record
}

// describeCache returns nil for a table that has neither a record nor a trigger. silent is the error of a shard that
// did not answer.
func describeCache(record topology.CachedTable, on tables.CacheCandidate, silent error) *admin.TableCache {
	if record.Name == "" {
		if len(on.Triggered) == 0 {
			return nil
		}
		return &admin.TableCache{State: admin.TableLeaving, Waiting: dropWait(on)}
	}
	out := admin.NewTableCache(record)
	switch problem := uncacheable(record, on); {
	case record.State == topology.CacheLeaving:
	case silent != nil:
		out.Waiting = "an answer (" + silent.Error() + ")"
	case !problem.IsZero():
		out.Waiting = ""
		out.Problem = problem.String()
	case !record.HasTrigger():
		if len(on.Triggered) > 0 {
			out.Waiting = dropWait(on)
		}
	case len(on.Lacking) > 0:
		out.Waiting = "its trigger on shard " + admin.FewNames(on.Lacking)
	}
	return &out
}

// uncacheable reports why results that read a cached table cannot be cached until an operator acts.
func uncacheable(record topology.CachedTable, on tables.CacheCandidate) finding.Finding {
	uncache := "run `" + display.Command("table", "uncache", record.Name) + "`"
	switch {
	case record.Name == "" || record.State == topology.CacheLeaving:
	case !on.OnHome:
		return finding.Finding{Cause: "it was dropped or renamed", Fix: "create it again, or " + uncache}
	case record.HasTrigger() && on.Reason != "":
		return finding.Finding{Cause: on.Reason, Fix: on.Cure + "; or " + uncache}
	}
	return finding.Finding{}
}

func dropWait(on tables.CacheCandidate) string {
	return "its trigger to be dropped on shard " + admin.FewNames(on.Triggered)
}

// inspectCachedTables warns of cached tables whose results are not cached.
func (o *Overseer) inspectCachedTables() (f findings) {
	t := o.reporter.Topology.Current()
	names := tables.CachedNames(t)
	if len(names) == 0 {
		return o.inspectNothingCached(t)
	}
	ctx, cancel := context.WithTimeout(context.Background(), feed.Timeout)
	defer cancel()
	if survey := o.reporter.Tables.SurveyCache(ctx, t, names); survey.Err == nil { // a silent shard is reported anyway
		for _, name := range names {
			f.warn(cachedTableWarnings(shownRecord(t, survey, name), survey.Table(name), o.reporter.Feed.Age())...)
		}
	}
	return f
}

// cachedTableWarnings is given the age of the topology, which is at most that of the record.
func cachedTableWarnings(record topology.CachedTable, on tables.CacheCandidate, age time.Duration) []admin.Problem {
	p := admin.Problem{Kind: admin.TableUncached, What: "results that read table " + record.Name + " are not cached"}
	switch problem := uncacheable(record, on); {
	case !problem.IsZero():
		p.Detail = problem.Cause
		p.Cure = problem.Fix
	case record.State == topology.CacheOn && len(on.Lacking) > 0 && age >= triggerPatience:
		p.Detail = "it lacks its trigger on shard " + admin.FewNames(on.Lacking)
		p.Cure = "end the transactions that keep the table locked; the sidecars' logs say what else is in the way"
	default:
		return nil
	}
	return []admin.Problem{p}
}
