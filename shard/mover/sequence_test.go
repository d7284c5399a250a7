package mover

import (
	"math"
	"regexp"
	"testing"

	"ringside/internal/local/realpg"
	"ringside/internal/rig"
)

func TestHeadroom(t *testing.T) {
	at := func(next, increment int64) sequence {
		return sequence{Next: next, Increment: increment, Max: math.MaxInt64}
	}
	for name, c := range map[string]struct {
		a, b   sequence
		values uint64
		meet   bool
	}{
		"alike":             {at(5, 1), at(5, 1), 0, true},
		"ranges":            {at(1_000_000, 1), at(10, 1), 999_990, true},
		"bounded ranges":    {sequence{Next: 10, Increment: 1, Max: 999}, at(1000, 1), 990, false},
		"interleaved":       {at(1001, 64), at(1002, 64), 0, false},
		"one residue":       {at(1, 64), at(129, 64), 2, true},
		"other increments":  {at(1, 4), at(3, 6), 0, true},
		"odd and even":      {at(1, 4), at(2, 6), 0, false},
		"the whole of int8": {at(math.MinInt64, 1), at(math.MaxInt64, 1), math.MaxUint64, true},
	} {
		if values, meet := headroom(c.a, c.b); values != c.values || meet != c.meet {
			t.Errorf("%s: %d, %t, want %d, %t", name, values, meet, c.values, c.meet)
		}
	}
}

func TestDrawnAtHome(t *testing.T) {
	for _, c := range []struct {
		from, to                            string
		central, fromCalled, toCalled, want bool
	}{
		{"home", "s2", true, true, false, true},
		{"s2", "home", true, false, true, true},
		{"s2", "s3", true, false, false, true},
		{"home", "s2", false, true, false, false},
		{"home", "s2", true, true, true, false},
		{"s2", "home", true, true, true, false},
	} {
		r := route{source: c.from, destination: c.to}
		from, to := sequence{Central: c.central, Called: c.fromCalled}, sequence{Called: c.toCalled}
		if got := r.drawnAtHome("home", from, to); got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}

// Sequences refuse a move only where ids would clash, and the SQL of the refusal cures it.
func TestSequencesAreFollowed(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	r := newPlainFixture(t, 0)
	m, ask := r.mover("a", nil), Request{To: "s2", Vnodes: every(8)}
	const drawn = `insert into x (owner) select generate_series(1, 200)`
	cure := regexp.MustCompile("on shard (s.) run `([^`]*)`")
	for _, c := range []struct {
		name, columns, by, s1, s2 string
		refused, note             string
	}{
		{"a default", `id int primary key default nextval('s')`, "owner", drawn, ``, "sequence s of column id would give", ""},
		{"an identity", `id int generated always as identity primary key`, "owner", drawn, ``, "sequence x_id_seq of column id would give", ""},
		{"both at the same value", `id serial primary key`, "owner", drawn, `select setval('x_id_seq', 200)`, "(next: 201)", ""},
		{"ids that arrive", `id serial, primary key (owner, id)`, "owner", drawn, ``, "which a row of shard s1 has", ""},
		{"unique for each shard key", `id serial, primary key (owner, id)`, "owner", drawn, `select setval('x_id_seq', 200)`, "", "the same values"},
		{"the shard key", `id bigserial primary key`, "id", drawn, ``, "", "sequence x_id_seq"},
		{"never used", `id serial primary key`, "owner", `insert into x select n, n from generate_series(1, 200) n`, ``, "", "sequence x_id_seq"},
		{"ranges", `id serial primary key`, "owner", drawn, `alter sequence x_id_seq restart 1000000`, "", "after 999799 more"},
		{"not unique", `id serial, primary key (owner)`, "owner", drawn, ``, "", "sequence x_id_seq"},
		{"computed", `id bigint primary key default nextval('s') * 8 + 1`, "owner", drawn, ``, "", "sequence s of column id does not move"},
	} {
		t.Log(c.name)
		r.both(`drop table if exists x; drop sequence if exists s; create sequence s; create table x (` + c.columns + `, owner int not null)`)
		r.shardTable("x", c.by)
		r.script(map[string]string{"s1": c.s1, "s2": c.s2})
		for _, refusal := range r.wantPlan(m, ask, c.refused, c.note).Refused {
			for _, step := range cure.FindAllStringSubmatch(refusal, -1) {
				r.exec(step[1], step[2])
			}
			r.wantPlan(m, ask, "")
		}
	}
}

// See route.findTaken for the interleaving.
func TestIDsDrawnDuringTheCheckAreNoClash(t *testing.T) {
	t.Parallel()
	db := rig.Postgres(t).OwnedDatabase(t, realpg.OwnedOptions{})
	conn := rig.Connect(t, db.DSN)
	r := route{from: conn, to: conn, scope: &scope{}}
	before := sequence{
		Name: "x_id_seq", Column: "id", Plain: true, Unique: true, Global: true, Next: 1, Increment: 1, Max: math.MaxInt32,
	}
	for _, step := range []struct{ sql, want string }{
		{`create table x (id serial primary key)`, ""},
		{`insert into x values (default), (default)`, ""},
		{`insert into x values (3)`, "3"},
	} {
		_, err := conn.Exec(t.Context(), step.sql)
		rig.Must(t, err)
		n := &numbered{table: &table{Name: "x"}, to: before}
		if err := r.findTaken(t.Context(), []*numbered{n}); n.taken != step.want || err != nil {
			t.Errorf("after %s: %q is taken (%v), want %q", step.sql, n.taken, err, step.want)
		}
	}
}
