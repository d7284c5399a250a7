package exec

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/memory"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/syntax"
	"ringside/internal/sql/wire"
)

func ordersSchema() *bind.Schema {
	orders := pgcatalog.Relation{OID: 20000, Schema: "public", Name: "orders", Kind: "r", Columns: []pgcatalog.Column{
		{Name: "tenant", Type: wire.OIDInt8, NotNull: true}, {Name: "id", Type: wire.OIDInt8, NotNull: true},
	}}
	count := pgcatalog.Function{OID: 2803, Schema: "pg_catalog", Name: "count", Kind: "a", Volatility: "i", Immutable: true}
	return bind.NewSchema(pgcatalog.Snapshot{Relations: []pgcatalog.Relation{orders}, Functions: []pgcatalog.Function{count}},
		[]bind.ShardedTable{{Name: "public.orders", Column: "tenant"}})
}

// An engine runs the statements of one shape on fakes, and keeps their plans.
type engine struct {
	t      *testing.T
	shared Shared
	shape  *plan.Statement
	schema *bind.Schema
}

// run runs a Query that the home shard describes with so many columns. The rows are those of its part on s1 and s2.
func (e *engine) run(sql string, columns int, rows ...[][]int64) (*fake, error) {
	f, st := newFake(e.t, e.schema), &Statement{}
	if _, err := new(syntax.Scanner).Next([]byte(sql), &st.Scanned); err != nil {
		e.t.Fatal(err)
	}
	if e.shape == nil {
		e.shape = plan.Analyze(&st.Scanned)
	}
	for i, name := range []string{"s1", "s2"} {
		f.shards[name].columns, f.shards[name].rows = len(rows[0][0]), rows[i]
	}
	st.Plan, e.shared.Now = e.shape, time.Now
	account, home := memory.NewBudget(1<<30, 0).Account(inlineTask{}, nil), f.shards["s1"]
	err := New(Env{Sessions: f, Client: f, Task: inlineTask{}, Memory: &account, Shared: &e.shared}, Call{
		Statement: st, Placement: Placement{Method: plan.Scatter}, Home: home, Described: home.describe(columns),
		Dialect: Dialect{Session: bind.Session{SearchPath: []string{"public"}, UTF8: true}},
	}).Run(0)
	f.out.Release()
	return f, err
}

func TestAKeptPlanTakesOneRoundTripUntilItIsOutOfDate(t *testing.T) {
	e := &engine{t: t, schema: ordersSchema()}
	const page = "select tenant from orders order by id limit %d offset 1"
	for _, step := range []struct {
		name           string
		limit, columns int
		newSchema      bool
		want           string
	}{
		{name: "the first run", limit: 2, columns: 1, want: "3 rounds, begun true, named true: [20 30]"},
		{name: "the same text", limit: 2, columns: 1, want: "1 rounds, begun false, named true: [20 30]"},
		{name: "another literal", limit: 3, columns: 1, want: "1 rounds, begun false, named false: [20 30 40]"},
		{name: "another description", limit: 2, columns: 2, want: "1 rounds, begun false, named true: [] conflict"},
		{name: "after that", limit: 2, columns: 1, want: "3 rounds, begun true, named true: [20 30]"},
		{name: "another schema", limit: 2, columns: 1, newSchema: true, want: "3 rounds, begun true, named true: [20 30]"},
	} {
		if step.newSchema {
			e.schema = ordersSchema()
		}
		f, err := e.run(fmt.Sprintf(page, step.limit), step.columns,
			[][]int64{{10, -1}, {40, 4}}, [][]int64{{20, 2}, {30, 3}, {50, 256}})
		got := fmt.Sprintf("%d rounds, begun %t, named %t: %v", f.rounds, f.began, f.shards["s2"].sent[0].Named, f.got)
		if sqlerr.IsConflict(err) {
			got += " conflict"
		} else if err != nil {
			got += " " + err.Error()
		}
		if got != step.want {
			t.Errorf("%s: got %s, want %s", step.name, got, step.want)
		}
	}
	if kept := len(e.shared.plans.byShape[e.shape]); kept != 1 {
		t.Errorf("%d plans are kept, want only that for the present schema", kept)
	}
	e.shape, e.schema = nil, ordersSchema()
	_, err := e.run("select tenant from orders order by id limit 1", 1, [][]int64{{10, -1}}, [][]int64{{20, 2}})
	if shapes := len(e.shared.plans.byShape); err != nil || shapes != 1 {
		t.Errorf("%d shapes have plans, want only that for the present schema; %v", shapes, err)
	}
}

func TestCountsAreAddedInTheSidecar(t *testing.T) {
	e := &engine{t: t, schema: ordersSchema()}
	f, err := e.run("select count(*), count(id) from orders where id <> '5'", 2, [][]int64{{1 << 40, 0}}, [][]int64{{2, 7}})
	if err != nil || !slices.Equal(f.got, []string{"1099511627778|7"}) || len(f.shards["s1"].sent) != 1 {
		t.Errorf("got %v, %v, after %d requests to the home shard", f.got, err, len(f.shards["s1"].sent))
	}
	if f.shards["s1"].sent[0].Named {
		t.Error("a part with a string is kept prepared, although a server reads some strings by its clock")
	}
}
