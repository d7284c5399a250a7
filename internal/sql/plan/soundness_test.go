package plan

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/pgcatalog"
	"ringside/internal/rig"
	"ringside/internal/sql/bind"
)

// Each table lacks a key, so that outer joins and NOT EXISTS have rows without a partner.
const soundnessTables = `
	create table a (k bigint not null, v bigint);
	create table b (v bigint, k integer not null);
	create table c (k text not null, v bigint);
	insert into a (k, v) values (1, 1), (1, 2), (2, 3), (2, null), (3, 1), (3, 3), (5, 2);
	insert into b (k, v) values (1, 3), (2, 1), (2, 2), (4, 2), (4, null), (5, 5);
	insert into c (k, v) values ('1', 2), ('01', 1), ('02', 3), ('3', 3), ('3', null), ('4', 1);
	create table a_all as table a;
	create table b_all as table b;
	create table c_all as table c;
	analyze;
	set jit = off`

func soundnessSchema() *bind.Schema {
	k := func(oid uint32) pgcatalog.Column { return pgcatalog.Column{Name: "k", Type: oid, Modifier: -1} }
	v := pgcatalog.Column{Name: "v", Type: 20, Modifier: -1}
	return bind.NewSchema(pgcatalog.Snapshot{Relations: []pgcatalog.Relation{
		{OID: 1, Schema: "public", Name: "a", Kind: "r", Columns: []pgcatalog.Column{k(20), v}},
		{OID: 2, Schema: "public", Name: "b", Kind: "r", Columns: []pgcatalog.Column{v, k(23)}},
		{OID: 3, Schema: "public", Name: "c", Kind: "r", Columns: []pgcatalog.Column{k(25), v}},
	}}, []bind.ShardedTable{{Name: "public.a", Column: "k"}, {Name: "public.b", Column: "k"}, {Name: "public.c", Column: "k"}})
}

// Whenever a generated statement is not AllRows, a server that has only the rows of its keys must give the same rows,
// the same count and the same changes as one that has all rows.
func TestRoutedStatementsGiveWhatOneServerGives(t *testing.T) {
	rig.Slow(t)
	const statements = 3000
	conn, schema := soundnessConnect(t), soundnessSchema()
	if _, err := conn.Exec(t.Context(), soundnessTables).ReadAll(); err != nil {
		t.Fatal(err)
	}
	compared := 0
	for seed := range uint64(statements) {
		g := sqlGenerator{Rand: rand.New(rand.NewPCG(seed, 0))}
		sql := g.statement()
		r := routeText(t, schema, sql)
		if strings.Contains(r.Reason, "not parse") {
			t.Fatalf("seed %d: %s\n%s", seed, sql, r.Reason)
		}
		if r.Target == AllRows || !r.Sharded {
			continue
		}
		whole := soundnessOutcome(t, conn, sql, "false")
		if part := soundnessOutcome(t, conn, sql, "k::text <> all('{"+destination(r)+"}')"); part != whole {
			t.Fatalf("seed %d: %s\nwith the keys %s:\n%s\nwith all rows:\n%s", seed, sql, destination(r), part, whole)
		}
		if !strings.HasPrefix(whole, "error") {
			compared++
		}
	}
	t.Logf("%d of %d statements were routed by key and ran", compared, statements)
	if compared < statements/10 {
		t.Error("that is too few to show anything")
	}
}

func soundnessConnect(t *testing.T) *pgconn.PgConn {
	conn, err := pgconn.Connect(t.Context(), rig.Postgres(t).Database(t))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Conn().Close() })
	return conn
}

// soundnessOutcome runs a statement while the rows that match elsewhere are missing. It returns the result, and the
// contents of the tables once those rows are back.
func soundnessOutcome(t *testing.T, conn *pgconn.PgConn, sql, elsewhere string) string {
	script := "begin;"
	for _, table := range []string{"a", "b", "c"} {
		script += "delete from " + table + " where " + elsewhere + ";"
	}
	script += sql + ";"
	for _, table := range []string{"a", "b", "c"} {
		script += fmt.Sprintf("table %s union all select * from %[1]s_all where %s;", table, elsewhere)
	}
	results, err := conn.Exec(t.Context(), script+"rollback").ReadAll()
	if refusal, ok := errors.AsType[*pgconn.PgError](err); ok {
		if _, err = conn.Exec(t.Context(), "rollback").ReadAll(); err == nil {
			return "error " + refusal.Code
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	var outcome strings.Builder
	for _, result := range results[4:8] {
		var rows []string
		for _, row := range result.Rows {
			rows = append(rows, fmt.Sprintf("%q", row))
		}
		slices.Sort(rows)
		fmt.Fprintln(&outcome, result.CommandTag, rows)
	}
	return outcome.String()
}

// sqlGenerator writes statements whose results do not depend on the plan. Every element of FROM has the columns k and
// v. It prefers conditions on k, so that many statements are confined, or nearly.
type sqlGenerator struct {
	*rand.Rand
	aliases int
	with    []string // the visible WITH queries
}

// sqlSource is an alias, or "" for the columns that USING has merged.
type sqlSource struct {
	name  string
	textK bool
}

func (g *sqlGenerator) pick(choices ...string) string { return choices[g.IntN(len(choices))] }
func (g *sqlGenerator) chance(percent int) bool       { return g.IntN(100) < percent }
func (g *sqlGenerator) number() string                { return g.pick("1", "1", "2", "2", "3", "4") }

func (g *sqlGenerator) alias() string {
	g.aliases++
	return fmt.Sprint("t", g.aliases)
}

// column returns a column of one of sources, mostly k, and whether it is text.
func (g *sqlGenerator) column(sources []sqlSource) (string, bool) {
	s, name := sources[g.IntN(len(sources))], "k"
	if g.chance(12) {
		name = "v"
	}
	return strings.TrimPrefix(s.name+"."+name, "."), s.textK && name == "k"
}

func (g *sqlGenerator) integer(sources []sqlSource) string {
	column, text := g.column(sources)
	if text {
		return column + "::bigint"
	}
	return column
}

// equal compares a column of left with one of right.
func (g *sqlGenerator) equal(left, right []sqlSource) string {
	l, leftText := g.column(left)
	r, rightText := g.column(right)
	if leftText != rightText {
		cast := g.pick("::text", "::text", "::bigint")
		return l + cast + " = " + r + cast
	}
	return l + " = " + r
}

// condition is about own, and may refer to outer.
func (g *sqlGenerator) condition(depth int, own, outer []sqlSource) string {
	all := slices.Concat(own, outer)
	switch n := g.IntN(100); {
	case n < 20:
		return g.condition(depth, own, outer) + " and " + g.condition(depth, own, outer)
	case n < 26:
		return "(" + g.condition(depth, own, outer) + " or " + g.condition(depth, own, outer) + ")"
	case n < 28:
		return "(" + g.condition(depth, own, outer) + g.pick(") is not true", ") is null")
	case n < 31:
		return g.integer(all) + " is null"
	case n < 38 && depth > 0:
		return g.pick("exists (", "not exists (") + g.query(depth-1, all) + ")"
	case n < 45 && depth > 0:
		return g.integer(own) + g.pick(" in", " in", " not in") + " (select k from (" + g.query(depth-1, all) + ") s)"
	case n < 48 && depth > 0:
		return "(" + g.integer(own) + ", " + g.integer(all) + ") in (" + g.query(depth-1, all) + ")"
	case n < 62 && len(outer) > 0:
		return g.equal(own, outer)
	case n < 66:
		return g.equal(all, all)
	}
	column, _ := g.column(own)
	if g.chance(10) {
		column, _ = g.column(all)
	}
	return column + fmt.Sprintf(g.pick(" = '%[1]s'", " = '%[1]s'", " = '0%[1]s'", " in ('%s', '%s')", " = any('{%s,%s}')"),
		g.number(), g.number())
}

// item returns an element of FROM. A lateral one may refer to left.
func (g *sqlGenerator) item(depth int, outer, left []sqlSource) (string, []sqlSource) {
	name := g.alias()
	own := []sqlSource{{name: name}}
	switch n := g.IntN(100); {
	case n < 28 && depth > 0:
		return g.join(depth, outer, left)
	case n < 45 && depth > 0:
		return "(" + g.query(depth-1, outer) + ") " + name + g.pick("", "", "", "(v, k)"), own
	case n < 52 && depth > 0 && len(left) > 0:
		return "lateral (" + g.query(depth-1, slices.Concat(outer, left)) + ") " + name, own
	case n < 56:
		return fmt.Sprintf("(values (%s, 1), (%s, 2)) %s(k, v)", g.number(), g.number(), name), own
	case n < 80 && len(g.with) > 0:
		return g.pick(g.with...) + " " + name, own
	case n >= 92:
		return "c " + name, []sqlSource{{name, true}}
	}
	return g.pick("a ", "b ") + name, own
}

func (g *sqlGenerator) join(depth int, outer, left []sqlSource) (string, []sqlSource) {
	l, leftOwn := g.item(depth-g.IntN(2), outer, left)
	kind := g.pick(" join ", " left join ", " left join ", " right join ", " full join ")
	if kind == " join " || kind == " left join " {
		left = slices.Concat(left, leftOwn)
	}
	r, rightOwn := g.item(depth-1, outer, left)
	own := slices.Concat(leftOwn, rightOwn)
	if g.chance(25) && len(own) == 2 && own[0].textK == own[1].textK {
		using := g.pick("k", "k", "k, v", "v")
		if using != "v" && g.chance(50) { // an alias, by which the merged k can be named from anywhere
			name := g.alias()
			return "(select * from " + l + kind + r + " using (k, v)) " + name, []sqlSource{{name, own[0].textK}}
		}
		return "(" + l + kind + r + " using (" + using + "))", append(own, sqlSource{"", own[0].textK})
	}
	on := g.equal(leftOwn, rightOwn)
	if g.chance(40) {
		on += " and " + g.condition(depth-1, own, outer)
	}
	return "(" + l + kind + r + " on " + on + ")", own
}

// query returns a query with the integer columns k and v.
func (g *sqlGenerator) query(depth int, outer []sqlSource) string {
	switch n := g.IntN(100); {
	case n < 10 && depth > 0:
		operator := g.pick(" union ", " union all ", " except ", " except all ", " intersect ")
		return "(" + g.query(depth-1, outer) + ")" + operator + "(" + g.query(depth-1, outer) + ")"
	case n < 20 && depth > 0:
		name := g.pick("w", "w", "a") // which hides the table
		definition := g.query(depth-1, outer)
		g.with = append(g.with, name)
		defer func() { g.with = g.with[:len(g.with)-1] }()
		return "with " + name + " as (" + definition + ") " + g.selection(depth, outer)
	}
	return g.selection(depth, outer)
}

func (g *sqlGenerator) selection(depth int, outer []sqlSource) string {
	from, own := g.item(depth, outer, nil)
	var conditions []string
	if g.chance(20) {
		next, more := g.item(depth, outer, own)
		from, conditions = from+", "+next, append(conditions, g.equal(own, more))
		own = append(own, more...)
	}
	if g.chance(75) {
		conditions = append(conditions, g.condition(depth, own, outer))
	}
	if len(conditions) > 0 {
		from += " where " + strings.Join(conditions, " and ")
	}
	k, v := g.integer(own), g.integer(own)
	if len(outer) > 0 && g.chance(10) {
		k = g.integer(outer)
	}
	form := "select %[1]s k, %[2]s v from %[3]s"
	switch n := g.IntN(100); {
	case n < 30:
		form = g.pick(
			"select %[1]s k, count(*) v from %[3]s group by 1",
			"select %[1]s k, count(*) v from %[3]s group by rollup (1)",
			"select distinct %[1]s k, %[2]s v from %[3]s",
			"select distinct on (2) %[1]s k, %[2]s v from %[3]s order by 2, 1",
			"select %[1]s k, count(*) over () v from %[3]s",
			"select %[1]s k, %[2]s v from %[3]s order by 1, 2 limit 2",
			"select %[1]s k, %[2]s v from %[3]s order by 1, 2 offset 1")
	case n < 38 && depth > 0:
		v = "(select k from (" + g.query(depth-1, slices.Concat(own, outer)) + ") s order by 1 limit 1)"
	}
	return fmt.Sprintf(form, k, v, from)
}

func (g *sqlGenerator) statement() string {
	if g.chance(75) {
		return g.query(1+g.IntN(3), nil)
	}
	table, target := g.pick("a", "b"), []sqlSource{{name: "t"}}
	from, others := g.item(1, nil, nil)
	all := slices.Concat(target, others)
	set := g.pick("v = 9", "v = 9", "k = t.k", "k = "+g.number())
	where := g.equal(target, others) + " and " + g.condition(1, all, nil)
	switch g.IntN(5) {
	case 0:
		return "insert into " + g.pick("a", "b", "c", "b (k, v)") + " (" + g.query(2, nil) + ") returning *"
	case 1:
		return "update " + table + " t set " + set + " from " + from + " where " + where + " returning t.*"
	case 2:
		return "delete from " + table + " t using " + from + " where " + where
	case 3:
		change := "delete from " + table + " t where " + g.condition(1, target, nil) + " returning k, v"
		g.with = []string{"w"}
		return "with w as (" + change + ") " + g.selection(1, nil)
	}
	return "merge into " + table + " t using " + from + " on " + where +
		" when matched then " + g.pick("delete", "update set "+set) +
		g.pick("", " when not matched then insert (k) values ("+g.pick(g.number(), g.integer(others))+")")
}
