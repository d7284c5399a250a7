package scatter

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"ringside/internal/rig"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// everything returns all that a caller can learn of a plan for one text.
func everything(plan *GenericPlan, text *syntax.Scanned) string {
	f := &Fill{
		Text: text, Now: "$8", StatementTime: "$9", Parts: slices.Repeat([]string{"table part"}, len(plan.Parts)),
		Confine: func(key, _ string) string { return "mine(" + key + ")" },
	}
	limit, offset, ok := plan.Bounds(text, nil)
	all := fmt.Appendln(nil, plan, limit, offset, ok, plan.UsesNow, plan.UsesStatementTime, plan.Views)
	var reader bind.KeyReader
	reader.Reset(text, nil, true)
	for _, part := range plan.Parts {
		keys, confined := part.Keys(&reader, nil)
		all = fmt.Appendln(part.SQL.Append(all, f), keys, confined)
	}
	for _, t := range []*Template{plan.Final, plan.BoundsSQL} {
		if t != nil {
			all = t.Append(all, f)
		}
	}
	for _, a := range plan.Answers {
		all = a.Select.Append(all, f)
	}
	return string(all)
}

// variant returns a statement of the same shape, in which about so many literals have other values.
func variant(text *syntax.Scanned, changes int, random *rand.Rand) string {
	values := map[syntax.LiteralKind][]string{
		syntax.IntegerLiteral: {
			"0", "1", "1", "2", "2", "3", "01", "0x2", "2147483648", "3000000000", "9223372036854775808",
		},
		syntax.DecimalLiteral:      {"0.5", "1.50", "2e3"},
		syntax.StringLiteral:       {"''", "'1'", "'t'", "'a''b'", "'now'", "'Now'", "'n'\n'ow'", "'\xe4'"},
		syntax.EscapeStringLiteral: {`E'a'`, `E'\x6eow'`, `E'\\'`},
		syntax.DollarStringLiteral: {"$$a$$", "$$now$$"},
	}
	var sql []byte
	var at int32
	for _, l := range text.Literals {
		if others := values[l.Kind]; others != nil && random.IntN(len(text.Literals)) < changes {
			sql, at = append(append(sql, text.Text[at:l.Start]...), others[random.IntN(len(others))]...), l.End
		}
	}
	return string(append(sql, text.Text[at:]...))
}

// Promise P10: a plan that is kept gives what a new one would.
func TestAPlanThatFitsIsTheFreshPlan(t *testing.T) {
	r, random := readRecording(t), rand.New(rand.NewPCG(1, 2))
	var fitting, others int
	for _, sql := range corpus() {
		original := scan(t, sql)
		texts := []string{sql}
		for i := range rig.Size(12, 60) {
			texts = append(texts, variant(original, 1+i%3, random))
		}
		slices.Sort(texts)
		texts = slices.Compact(texts)
		plans, scanned := make([]*GenericPlan, len(texts)), make([]*syntax.Scanned, len(texts))
		for i := range texts {
			scanned[i] = scan(t, texts[i])
			plans[i], _ = build(r.schema, scanned[i], r.answer) // nil if it is refused
		}
		for i, kept := range plans {
			for j, fresh := range plans {
				switch text := scanned[j]; {
				case kept == nil:
				case !kept.Fits(text):
					if others++; i == j {
						t.Errorf("the plan of %s does not fit it", texts[i])
					}
				case i == j:
				case fresh == nil:
					t.Errorf("the plan of %s fits %s, which is refused", texts[i], texts[j])
				case everything(kept, text) != everything(fresh, text):
					t.Errorf("the plan of %s fits %s, and gives\n%s\nand not\n%s",
						texts[i], texts[j], everything(kept, text), everything(fresh, text))
				default:
					fitting++
				}
			}
		}
	}
	if fitting < 500 || others < 500 {
		t.Errorf("%d pairs fit, and %d do not", fitting, others)
	}
}

func TestWhatAPlanFits(t *testing.T) {
	r := readRecording(t)
	for _, c := range []struct {
		format, first, second string
		fits                  bool
	}{
		{"select id from orders where id = %s", "7", "3000000000", true},
		{"select id from orders where (id, small) = (%s)", "1, 1", "1, 2", true},
		{"select id from orders where note = %s", "'a'", "'b''c'", true},
		{"select id from orders order by id limit %s", "10 offset 10", "5 offset 0", true},
		{"select id, %s from orders", "1", "2", true},
		{"select id from orders where id in (%s)", longList(100, "#"), longList(100, "7"), true},
		{"select small + %s", "1 from orders group by small + 1", "2 from orders group by small + 2", true},
		{"select small + %s", "1 from orders group by small + 1", "2 from orders group by small + 1", false},
		{"select id, %s from orders", "1, 2", "2, 2", false},
		{"select id, %s from orders", "1", "3000000000", false},
		{"select id from orders where id = %s", "7", "'7'", false},
		{"select id, note from orders order by %s", "1", "2", false},
		{"select id, note from orders group by rollup ((%s))", "1, 2", "2, 1", false},
		{"select distinct on (%s) id, note from orders", "1", "2", false},
		{"select note::varchar(%s) from orders", "1", "2", false},
		{"select current_timestamp(%s) from orders", "1", "2", false},
		{"select %s::date from orders", "'2001-01-01'", "'now'", false},
		{"select %s::date from orders", "'now'", "'2001-01-01'", false},
		{"select id from %s", "orders", "users", false},
	} {
		plan, text := r.plan(t, fmt.Sprintf(c.format, c.first)), scan(t, fmt.Sprintf(c.format, c.second))
		var fits bool
		if allocations := testing.AllocsPerRun(1, func() { fits = plan.Fits(text) }); fits != c.fits || allocations > 0 {
			t.Errorf("%.200v: Fits is %v, with %v allocations", c, fits, allocations)
		}
	}
}

func TestBoundsAreReadWithoutAServer(t *testing.T) {
	const none, unread = math.MaxInt64, -1
	r := readRecording(t)
	for _, c := range []struct {
		clause        string
		oid           uint32
		format        int16
		value         []byte
		limit, offset int64
	}{
		{clause: "", limit: none},
		{clause: "limit all offset null", limit: none},
		{clause: "limit 10 offset 3000000000", limit: 10, offset: 3000000000},
		{clause: "limit 9223372036854775808", limit: unread},
		{clause: "limit -1", limit: unread},
		{clause: "limit 1.5", limit: unread},
		{clause: "offset 1 + 1", limit: unread},
		{"limit $1", bind.OIDInt8, 0, []byte("12"), 12, 0},
		{"limit $1", bind.OIDInt8, 0, nil, none, 0},
		{"offset $1", bind.OIDInt2, 1, []byte{1, 0}, none, 256},
		{"limit $1", bind.OIDInt4, 1, []byte{0, 0, 0, 7}, 7, 0},
		{"limit $1", bind.OIDInt4, 1, []byte{0xff, 0xff, 0xff, 0xff}, unread, 0},
		{"limit $1", bind.OIDInt8, 1, []byte{0, 0, 0, 7}, unread, 0},
		{"limit $1", bind.OIDInt2, 0, []byte("32768"), unread, 0},
		{"limit $1", bind.OIDInt8, 0, []byte(""), unread, 0},
		{"limit $1", bind.OIDNumeric, 0, []byte("1"), unread, 0},
		{"limit $2", bind.OIDInt8, 0, []byte("1"), unread, 0},
	} {
		sql := "select id from orders " + c.clause
		params := &bind.Params{Types: []uint32{c.oid}, Formats: []int16{c.format}, Values: [][]byte{c.value}}
		limit, offset, ok := r.plan(t, sql).Bounds(scan(t, sql), params)
		if ok != (c.limit != unread) || ok && (limit != c.limit || offset != c.offset) {
			t.Errorf("%+v: got %d, %d, %v", c, limit, offset, ok)
		}
	}
}

func TestBuildAsksItsQuestionsTogether(t *testing.T) {
	r := readRecording(t)
	for _, sql := range []string{"select * from paid, totals", "select sum(small + 1), avg(id * 1.5) from orders"} {
		plan, questions, err := Build(Request{Text: scan(t, sql), Schema: r.schema, Path: []string{"public"}})
		if plan != nil || len(questions) != 2 || err != nil {
			t.Errorf("%s: got %v, %v, %v", sql, plan, questions, err)
		}
	}
}

func TestAResultFromAServerSumsNoCounts(t *testing.T) {
	in := Request{Text: scan(t, "select count(*) from orders"), Schema: readRecording(t).schema, OnServer: true}
	in.Path = []string{"public"}
	if plan, _, err := Build(in); err != nil || plan.SumsCounts || plan.Final == nil {
		t.Errorf("got %v, %v", plan, err)
	}
}
