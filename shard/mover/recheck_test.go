package mover

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"ringside/internal/rig"
	"ringside/shard"
	"ringside/shard/catalog"
)

// What happens to the tables after the rows were compared fails the move, and leaves all rows on the source.
func TestTheCommitPointChecksAgain(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	r := newPlainFixture(t, 300, partitionedEvents, `create table early partition of events for values from (0) to (10)`,
		`create type mood as enum ('sad'); alter table counters add column m mood default 'sad'`, `create table late (id bigint primary key)`)
	r.both(`alter table counters alter m drop default`) // so that only the rows show a renamed label
	r.shardTable("events", "token")
	r.both(`create table later partition of events for values from (10) to (20)`) // it has no trigger for TRUNCATE
	const unnoted = `alter table counters disable trigger ringside_guard; update counters set n = n + 1; select ringside.attach('counters', 'id')`
	on := func(name, sql string) func(*Deps) { return func(*Deps) { r.exec(name, sql) } }
	var placed []Placement
	for _, c := range []struct {
		name  string
		after shard.MoveStep
		harm  func(*Deps)
		dies  bool // the driver, and another one takes over
		why   string
		mend  string
	}{
		{"guard disabled and attached again", shard.MoveCompare, on("s1", unnoted), false, "differ", ""},
		{"the same in the freeze", shard.MoveFreeze, on("s1", unnoted), false, "differ", ""},
		{"the same between two drivers", shard.MoveCompare, on("s1", unnoted), true, "differ", ""},
		{"the same on the destination", shard.MoveHold, on("s2", unnoted), false, "differ", ""},
		{"rewritten on both, with a write in between", shard.MoveCompare, func(*Deps) {
			const alter = `alter table events alter v type bigint using v + 100`
			r.exec("s1", alter+`; update events set n = n + 10000 where n < 500`)
			r.exec("s2", alter)
		}, false, "columns or the keys of table public.events were altered", ""},
		{"rewritten to the same type", shard.MoveHold, on("s1", `alter table events alter v type bigint using v + 1`), false, "differ", ""},
		{"a partition truncated", shard.MoveHold, on("s1", `truncate later`), false, "differ", ""},
		{"a label renamed", shard.MoveHold, on("s1", `alter type mood rename value 'sad' to 'glad'`), false, "differ",
			`alter type mood rename value 'glad' to 'sad'`},
		{"a keyspace added in the freeze", shard.MoveFreeze, func(d *Deps) {
			d.Tables = func() []string { return []string{"counters", "late"} }
		}, false, "table late is not attached", ""},
		{"a table added to the catalog", shard.MoveHold, func(*Deps) { placed = []Placement{{Table: "late", Column: "id"}} }, false, "ringside table shard late --by id", ""},
		{"another shard key", shard.MoveHold, func(*Deps) { placed = []Placement{{Table: "events", Column: "n"}} }, false, "looked up by n", ""},
	} {
		placed = nil
		r.exec("s1", `delete from events; `+eventsRows)
		m := r.mover("a", short)
		late := m.deps
		m.deps.Tables = func() []string { return late.Tables() }
		m.deps.Sharded = func(context.Context) ([]Placement, error) { return placed, nil }
		m.after, _ = once(func(step shard.MoveStep) error {
			if step != c.after {
				return nil
			}
			if c.harm(&late); c.dies {
				return errCrash
			}
			return nil
		})
		stop := r.start(m)
		p := r.await(r.request("s1", "s2", every(32), 1))[0]
		stop()
		if p.State != catalog.PartFailed || !strings.Contains(p.Why, c.why) {
			t.Fatalf("%s: %s: %+v", c.name, p.State, p.Progress)
		}
		if c.mend != "" {
			r.exec("s1", c.mend)
		}
	}
	if got := r.text("s1", `select count(*) || ' ' || min(n) from counters`); got != "300 3" {
		t.Errorf("rows and their least counter: %s", got)
	}
	r.check()
}

// DDL that changes no row, DDL that is under way, and a catalog that does not answer only put the cut-over off.
func TestHarmlessChangesPutTheCutOverOff(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	r := newPlainFixture(t, 100, partitionedEvents, `create table early partition of events for values from (0) to (20)`)
	r.shardTable("events", "token")
	r.exec("s1", eventsRows)
	migration := rig.Connect(t, r.dsn["s1"])
	m := r.mover("a", nil)
	var down atomic.Bool
	m.deps.Sharded = func(context.Context) ([]Placement, error) {
		if down.Load() {
			return nil, errors.New("it is down")
		}
		return nil, nil
	}
	m.after, _ = once(func(step shard.MoveStep) error {
		if step == shard.MoveCompare {
			down.Store(true)
			r.both(`create table later partition of events for values from (20) to (30)`)
			r.exec("s1", `insert into events select 't' || n, 25, n, 0 from generate_series(1, 300) n`)
		}
		return nil
	})
	r.start(m)
	id := r.request("s1", "s2", some(), 1)
	r.awaitReason(id, "cannot be read from the catalog: it is down")
	if _, err := migration.Exec(t.Context(), `begin; alter table counters disable trigger ringside_guard`); err != nil {
		t.Fatal(err)
	}
	down.Store(false)
	r.awaitReason(id, "process "+itoa(int(migration.PgConn().PID())))
	if _, err := migration.Exec(t.Context(), `rollback`); err != nil {
		t.Fatal(err)
	}
	if p := r.await(id)[0]; p.State != catalog.PartDone || p.Why != "" {
		t.Errorf("%s: %+v", p.State, p.Progress)
	}
	if got := strings.Count(r.digest("events"), "("); got != 3300 || r.text("s2", `select count(*)::text from later`) == "0" {
		t.Errorf("%d rows, or none in the destination's new partition", got)
	}
	r.check()
}

// A table that is attached during a move keeps all its rows: the part has not copied them, so it deletes none, on
// either shard and by whichever driver.
func TestATableAttachedDuringAMoveLosesNoRow(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	r := newPlainFixture(t, 100)
	for _, c := range []struct {
		table, on string
		after     shard.MoveStep
		want      catalog.PartState
	}{{"before", "s2", shard.MoveCapture, catalog.PartFailed}, {"behind", "s1", shard.MoveCommit, catalog.PartDone}} {
		r.both(`create table ` + c.table + ` (id bigint primary key)`)
		r.exec(c.on, `insert into `+c.table+` select generate_series(1, 500)`)
		m := r.mover("a", short)
		m.after, _ = once(func(step shard.MoveStep) error {
			if step != c.after {
				return nil
			}
			r.both(`select ringside.attach('` + c.table + `', 'id')`)
			return errCrash
		})
		stop := r.start(m)
		p := r.await(r.request("s1", "s2", every(32), 1))[0]
		stop()
		if got := r.text(c.on, `select count(*)::text from `+c.table); p.State != c.want || got != "500" {
			t.Errorf("attached after %q: %s rows are left, %s: %+v", c.after, got, p.State, p.Progress)
		}
		r.both(`drop table ` + c.table)
	}
	r.check()
}
