package doctor

import (
	"ringside/internal/check"
	"ringside/internal/pgcatalog"
)

// judgeFunctions reports each feature that lacks a function which a shard's server withholds.
func (f *facts) judgeFunctions(all *findings, db *database) {
	if !db.shard {
		return
	}
	use := check.Use{
		Shards: len(f.topology.Shards), Follows: f.follows(db), Results: db.cachesResults(), Replicas: len(db.replicas) > 0,
	}
	levels := map[check.Level]Level{check.Wrong: Fault, check.Conditional: Warning, check.Note: Note}
	for _, feature := range check.Lost(db.Server) {
		db.reportLoss(all, levels[use.Weigh(feature)], feature)
	}
}

func (db *database) reportLoss(all *findings, level Level, feature pgcatalog.Feature) {
	what := "the server withholds functions, so " + string(feature)
	for _, r := range db.Withheld.From(feature) {
		found := all.add(level, string(check.WithheldFunction), db.name, what, r.Function)
		if r.Grant != "" {
			found.sql(superuser, r.Grant+";")
		} else {
			found.sql(db.Role, "show wal_level;").remark("and " + pgcatalog.Withheld{r}.Cure())
		}
	}
}
