package check

import (
	"slices"

	"ringside/internal/pgcatalog"
)

// referenceTable applies the rules of a reference table, but for those of its foreign keys.
func (j *judge) referenceTable(t *pgcatalog.Table, r Reference) {
	switch {
	case t.Kind == "p" || len(t.Parents)+len(t.Children) > 0:
		j.inheritance(t, "table %s takes part in partitioning or inheritance, which a reference table cannot").
			cure("keep its rows in one ordinary table")
	case t.Kind != "r" || t.Unlogged:
		j.add(NotATable, Wrong, t, "", "%s is not a permanent, logged table", t.Quoted).
			cure("only those can be reference tables")
		return
	}
	if key := t.PrimaryKey(); len(key.Columns) == 0 || key.Deferrable {
		j.add(NoPrimaryKey, Wrong, t, "", "table %s has no primary key, or a deferrable one", t.Quoted).
			cure("add one, since copies are changed by it")
	}
	if slices.ContainsFunc(t.Triggers, func(g pgcatalog.TableTrigger) bool { return g.Rule }) {
		j.add(Rules, Wrong, t, "", "table %s has rules, which would act on every copy", t.Quoted).cure("use triggers")
	}
	switch {
	case t.HasGuard:
		j.add(OtherGuard, Wrong, t, "", "table %s is sharded", t.Quoted).cure("detach it first")
	case !t.HasReferenceGuard && !r.Planned:
		j.add(Unguarded, Wrong, t, "", "table %s lacks the triggers that keep its copies equal", t.Quoted).
			cure("run ringside table reference %s", j.argument(t))
	}
	j.largeObjects(t, "are not copied")
	if j.db.Role != nil {
		j.ownership(t, "add triggers")
		j.rowSecurity(t)
	}
}

// Copies returns what keeps the role from filling the copies of reference tables, on a shard other than the home shard.
// Findings has what all shards must meet.
func Copies(db *pgcatalog.Definitions, l Layout) []Finding {
	j := newJudge(db, l)
	for _, r := range l.Reference {
		if t := db.Find(r.Table); t != nil && Joined(t) && db.Role != nil && !db.Role.MayMute {
			j.add(CannotMute, Immovable, t, "", "table %s has foreign keys, which must be off while rows are copied",
				t.Quoted).cure(muteCure).sql(muteSQL, db.Role.Quoted)
		}
	}
	return j.found
}
