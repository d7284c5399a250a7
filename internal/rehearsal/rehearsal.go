package rehearsal

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strings"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/sidecar/admin"
	"ringside/sidecar/topology"
)

const (
	// relieved is the highest load of the home shard at which sharding relieves it.
	relieved = 0.9
	// listedScatters is how many of the scattered shapes a report has.
	listedScatters = 10
)

// Layout has the shard key of each sharded table, and an empty one for each reference table, by schema.name.
type Layout map[string]string

// LayoutOf returns the tables that a topology has placed, or is placing.
func LayoutOf(t *topology.Topology) Layout {
	l := Layout{}
	for _, table := range t.Tables() {
		switch {
		case table.Step == topology.TableDetaching, table.Step == topology.TableCancelling,
			table.Step == topology.TableReleasing:
		case table.MayHaveCopies():
			l[table.Name] = ""
		case table.Kind == topology.ShardedTable || table.Step != "":
			l[table.Name] = table.Column
		}
	}
	return l
}

// Database describes the home shard.
type Database struct {
	Catalog pgcatalog.Snapshot
	Views   map[string]string // as pgcatalog.ViewsSQL gives them
}

// Workload is recorded statements that are ready to be routed under any number of layouts. It is for one goroutine.
type Workload struct {
	record     admin.StatementForms
	db         Database
	format     int
	cluster    cluster
	statements []*statement
}

// New parses the forms of a record. format is that of the cluster.
func New(record admin.StatementForms, db Database, format int) *Workload {
	w := &Workload{record: record, db: db, format: format, cluster: twoShards()}
	for _, f := range record.Forms {
		if st := newStatement(f); st != nil {
			w.statements = append(w.statements, st)
		}
	}
	return w
}

// NothingRecorded is a reason for Missing.
const NothingRecorded = "no statements are recorded; run the application through the SQL port first"

// Missing returns the report of a rehearsal that cannot be made.
func Missing(why string) *admin.Rehearsal {
	return &admin.Rehearsal{Missing: why, Refusals: []admin.RehearsedStatement{}, Scatters: []admin.RehearsedStatement{}}
}

// Report routes the statements under a layout.
func (w *Workload) Report(l Layout) *admin.Rehearsal {
	var sum outcome
	var routed, sharded float64
	var usesTables bool
	refusals, scatters := tally{}, tally{}
	w.each(l, func(st *statement, o outcome) {
		calls := float64(st.calls)
		if sum.add(o, calls); o.sharded {
			sharded += calls
		}
		routed += calls
		usesTables = usesTables || slices.ContainsFunc(o.tables, isOfApplication)
		refusals.add(st.shape, o.refusal, calls*o.refused)
		scatters.add(st.shape, o.reason, calls*o.scattered)
	})
	if routed == 0 {
		return Missing("none of the recorded statements can be routed")
	}
	if !usesTables { // as when only a dump or a migration tool has run
		return Missing("no recorded statement uses a table; run the application through the SQL port first")
	}
	queries := max(float64(w.record.Queries), routed)
	ofAll := queries / routed / max(float64(w.record.Calls), queries)
	r := &admin.Rehearsal{
		Calls: w.record.Calls, Covered: routed / queries, Silent: w.record.Silent,
		Sharded: sharded * ofAll, Scattered: sum.scattered * ofAll, Refused: sum.refused * ofAll,
		HomeLoad: sum.home / routed, OtherLoad: sum.other / routed, Relieves: sum.home/routed <= relieved,
		Refusals: refusals.list(), Scatters: scatters.list(),
	}
	r.Scatters = r.Scatters[:min(len(r.Scatters), listedScatters)]
	return r
}

// isOfApplication reports whether a name of plan.Reach is not that of one of the server's own relations.
func isOfApplication(table string) bool {
	return !strings.HasPrefix(table, "pg_") && !strings.HasPrefix(table, "information_schema.")
}

// Companions returns the tables that statements name together with sharded ones under a layout, as schema.name.
func (w *Workload) Companions(l Layout) map[string]bool {
	names := map[string]bool{}
	w.each(l, func(_ *statement, o outcome) {
		for _, name := range o.tables {
			names[name] = names[name] || o.sharded
		}
	})
	return names
}

// Writes returns for each table, by schema.name, the share of the statements that write it.
func (w *Workload) Writes(l Layout) map[string]float64 {
	shares := map[string]float64{}
	w.each(l, func(st *statement, o outcome) {
		for _, name := range o.written {
			shares[name] += float64(st.calls) / float64(max(w.record.Queries, st.calls))
		}
	})
	return shares
}

// each calls visit for the statements that can be routed.
func (w *Workload) each(l Layout, visit func(*statement, outcome)) {
	var sharded []bind.ShardedTable
	var references []bind.ReferenceTable
	for _, name := range slices.Sorted(maps.Keys(l)) {
		if l[name] == "" {
			references = append(references, bind.ReferenceTable{Name: name, Complete: true})
		} else {
			sharded = append(sharded, bind.ShardedTable{Name: name, Column: l[name]})
		}
	}
	r := router{
		cluster: w.cluster, schema: bind.NewSchema(w.db.Catalog, sharded, references...), views: w.db.Views,
		lenient: w.format < topology.Format3, spreads: len(sharded) > 0,
	}
	for _, st := range w.statements {
		if o, ok := r.try(st); ok {
			visit(st, o)
		}
	}
}

// tally has the expected calls of shapes, each with a reason.
type tally map[admin.RehearsedStatement]float64

func (t tally) add(text, reason string, calls float64) {
	if calls > 0 {
		t[admin.RehearsedStatement{Text: text, Reason: reason}] += calls
	}
}

// list returns the most frequent first.
func (t tally) list() []admin.RehearsedStatement {
	all := []admin.RehearsedStatement{}
	for s, calls := range t {
		s.Calls = uint64(math.Ceil(calls))
		all = append(all, s)
	}
	slices.SortFunc(all, func(a, b admin.RehearsedStatement) int {
		return cmp.Or(cmp.Compare(b.Calls, a.Calls), cmp.Compare(a.Text, b.Text), cmp.Compare(a.Reason, b.Reason))
	})
	return all
}
