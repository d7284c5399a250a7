package origin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"ringside/internal/each"
	"ringside/internal/pgpool"
	"ringside/internal/pollrelay"
	"ringside/internal/wait"
	"ringside/shard"
	"ringside/shard/keyspace"
)

// Why loads or writes of a table are refused, each with its cure.
const (
	reasonMissing    = "the table does not exist: create it, or correct the keyspace's table"
	reasonUnreadable = "the role of the dsn may not select from it: grant it that right"
	reasonHidden     = "row security may hide rows from the role of the dsn, so a row that is not found cannot be " +
		"reported as absent: give the role BYPASSRLS or a policy USING (true), or disable row-level security"
	reasonRules = "the table has rules, and PostgreSQL refuses the writes that they apply to: replace them by triggers"
)

func reasonNoColumn(name string) string {
	return fmt.Sprintf("the keyspace names the column %s, which the table does not have: change one of the two", name)
}

// refusal is the error for a load or a write that cannot succeed until the table or the configuration has changed.
func (p *pool) refusal(t *table, reason string) error {
	return &shard.BadRowError{Reason: fmt.Sprintf("table %s on shard %s: %s", t.name, p.name, reason)}
}

// Problems lists the keyspaces whose loads or writes a shard refuses in part or in whole, as of the last check or use
// of their tables. It does no I/O.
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
		case t.unsafePolicy != "":
			add(t.unsafePolicy)
		case t.hides:
			add(reasonHidden)
		}
		for _, name := range namedColumns(ks) {
			if _, ok := t.columns[name]; !ok && t.exists() {
				add(reasonNoColumn(name))
			}
		}
		if reason := t.unfit[ks.Name]; reason != "" {
			add(reason)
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

func namedColumns(ks *keyspace.Keyspace) []string {
	names := each.Map(ks.Fields, func(f keyspace.Field) string { return f.Name })
	if ks.Value != keyspace.WholeRow {
		names = append(names, ks.Value)
	}
	return names
}

// recheckTables lets problems end while their keyspaces are not used. Every few view lifetimes it describes one table
// anew, if any has a problem. A sidecar that does not poll would have to log in for that, so it waits for a reason.
func (p *pool) recheckTables(ctx context.Context) {
	const viewTTLs = 5
	ticker := wait.NewTicker(viewTTLs * p.cfg.ViewTTL)
	defer ticker.Stop()
	relay := pollrelay.Of(p.cfg.Layout)
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.stop:
			return
		case <-ticker.C:
		}
		t := p.oldestTroubled()
		if t != nil && (relay.Role() != pollrelay.Follower || p.mayHaveChanged(t)) {
			// After an error the problem stays listed, and the next tick tries again.
			_, _ = p.describeAnew(ctx, pgpool.Background, t.name)
		}
	}
}

// mayHaveChanged reports whether the polls have told of a change of the catalogs since t was described, or t is so old
// that it may have changed in a way that they do not show. Without the SQL port they show none.
func (p *pool) mayHaveChanged(t *table) bool {
	const longestUnchecked = time.Minute
	_, changed := p.watcher.ChangedSince(t.asked)
	return changed || time.Since(t.asked) >= longestUnchecked
}

// oldestTroubled returns the oldest description that has a problem, or nil.
func (p *pool) oldestTroubled() (oldest *table) {
	p.tables.Lock()
	defer p.tables.Unlock()
	for _, t := range p.tables.byName {
		if len(t.problems(p.name)) > 0 && (oldest == nil || t.asked.Before(oldest.asked)) {
			oldest = t
		}
	}
	return oldest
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
