package origin

import (
	"cmp"
	"fmt"
	"slices"

	"ringside/shard"
)

// Why loads or writes of a table are refused, each with its cure.
const (
	reasonMissing    = "the table does not exist: create it, or correct the keyspace's table"
	reasonUnreadable = "the role of the dsn may not select from it: grant it that right"
	reasonHidden     = "row security may hide rows from the role of the dsn, so a row that is not found cannot be " +
		"reported as absent: give the role BYPASSRLS or a policy USING (true), or disable row-level security"
	reasonRules = "the table has rules, and PostgreSQL refuses the writes that they apply to: replace them by triggers"
)

// refusal is the error for a load or a write that cannot succeed until the table or the configuration has changed.
func (p *pool) refusal(t *table, reason string) error {
	return &shard.BadRowError{Reason: fmt.Sprintf("table %s on shard %s: %s", t.name, p.name, reason)}
}

// Problems lists the keyspaces whose loads or writes a shard refuses in part or in whole, as of the last check or use of
// their tables. It does no I/O.
func (f *Fleet) Problems() []TableError {
	var problems []TableError
	for _, p := range f.all() {
		p.tables.Lock()
		for _, t := range p.tables.byName {
			problems = append(problems, t.problems(p.name)...)
		}
		p.tables.Unlock()
	}
	slices.SortStableFunc(problems, func(a, b TableError) int {
		return cmp.Or(cmp.Compare(a.Shard, b.Shard), cmp.Compare(a.Keyspace, b.Keyspace))
	})
	return problems
}

// problems lists those of the keyspaces that name t on that shard. t may be nil.
func (t *table) problems(shardName string) []TableError {
	if t == nil || !t.setUp {
		return nil
	}
	var problems []TableError
	for _, ks := range t.among {
		if ks.Table != t.name {
			continue
		}
		add := func(reason string) {
			problems = append(problems, TableError{Shard: shardName, Keyspace: ks.Name, Table: t.name, Reason: reason})
		}
		switch {
		case !t.exists():
			add(reasonMissing)
		case !t.readable:
			add(reasonUnreadable)
		case t.hides:
			add(reasonHidden)
		}
		if t.rules {
			add(reasonRules)
		}
		if t.family.isSecondary(ks) {
			add(t.family.whySecondary(ks))
		}
	}
	return problems
}

// logProblems warns of the problems that description t has and the one before had not.
func (p *pool) logProblems(before, t *table) {
	known := before.problems(p.name)
	for _, problem := range t.problems(p.name) {
		if !slices.Contains(known, problem) {
			p.log.Warn("a keyspace is not served in full", "shard", p.name, "keyspace", problem.Keyspace,
				"table", problem.Table, "reason", problem.Reason)
		}
	}
}
