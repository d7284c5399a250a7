package mover

import (
	"context"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/shard"
	"ringside/shard/catalog"
	"ringside/shard/keyspace"
)

// The table of a keyspace is named as PostgreSQL keeps the name, whatever must be quoted in SQL.
func TestTablesWithNamesThatAreQuoted(t *testing.T) {
	t.Parallel()
	r := newFixture(t, 10, `create table "user" (id bigint primary key)`, `create table "Order" (id bigint primary key)`)
	m := r.mover("a", nil)
	tables := []string{"user", "Order", "public.Order", "counters"}
	m.deps.Tables = func() []string { return tables }
	var all []*keyspace.Keyspace
	for _, table := range tables {
		ks, err := keyspace.Compile(keyspace.Spec{Name: table, Pattern: table + ":{id:int}", Table: table, TTL: time.Minute})
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, ks)
	}
	for name, dsn := range r.dsn {
		if err := m.Admit(t.Context(), name, dsn, all); err != nil {
			t.Error(err)
		}
		for _, table := range tables {
			if err := m.Attach(t.Context(), name, table, "id"); err != nil {
				t.Error(err)
			}
		}
	}
	if p, err := m.Plan(t.Context(), Request{To: "s2", Vnodes: some()}); err != nil || len(p.Refused) > 0 {
		t.Errorf("%v, refused: %q", err, p.Refused)
	}
}

// A journal that was lost, and begins anew, does not give parts the ids of those that the shards remember: they would count as ended.
func TestALostJournalBeginsAnew(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	r := newFixture(t, 100)
	m := r.mover("a", nil)
	stop := r.start(m)
	r.moveVnodes(m, "s1", "s2", some()...)
	r.moveVnodes(m, "s2", "s1", some()...)
	stop()
	journal, err := catalog.Open(t.Context(), rig.Postgres(t).Database(t), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(journal.Close)
	r.journal = journal
	m = r.mover("b", nil)
	r.start(m)
	for range 2 {
		id, _, err := m.Start(t.Context(), Request{To: "s2", Vnodes: some()})
		if err != nil {
			t.Fatal(err)
		}
		if p := r.await(id)[0]; p.State != catalog.PartDone || p.ID <= 2 {
			p.Vnodes = nil
			t.Errorf("%+v", p)
		}
		r.moveVnodes(m, "s2", "s1", some()...)
	}
}

// A prepared transaction keeps the cut-over off as any other that has written; it belongs to no process, so it is named.
func TestAPreparedTransactionIsNamed(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	shared, own := rig.Postgres(t), rig.OwnPostgres(t, map[string]string{"max_prepared_transactions": "2"})
	r := fixtureAt(t, 100, own.DSN(), shared.Database(t), shared.Database(t))
	for _, sql := range []string{`begin`, `update counters set n = n + 1 where id = 1`, `prepare transaction 'forgotten'`} {
		r.exec("s1", sql)
	}
	m := r.mover("a", nil)
	id := r.request("s1", "s2", some(), 1)
	r.start(m)
	rig.Await(r.t, "it says who is in the way", func() bool { return strings.Contains(r.status(id).Why, "prepared transaction 'forgotten'") })
	r.exec("s1", `commit prepared 'forgotten'`)
	if p := r.await(id)[0]; p.State != catalog.PartDone {
		t.Errorf("%s: %+v", p.State, p.Progress)
	}
	r.check()
}

// Changes of a table that are not noted any more while its rows are moved are not lost: the move is called off.
func TestATablesTriggerIsSwitchedOffDuringAMove(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	r := newFixture(t, 300)
	m := r.mover("a", nil)
	var compared sync.Once
	m.after = func(step shard.MoveStep) error {
		if step == shard.MoveCompare {
			compared.Do(func() {
				r.script(map[string]string{"s1": `alter table counters disable trigger all; update counters set n = n + 1000; alter table counters enable trigger all`})
			})
		}
		return nil
	}
	stop := r.start(m)
	p := r.await(r.request("s1", "s2", half(), 1))[0]
	stop()
	if p.State != catalog.PartFailed || !strings.Contains(p.Why, errTables.Error()) {
		t.Errorf("%s: %+v", p.State, p.Progress)
	}
	for name := range r.dsn {
		if got := r.text(name, `select count(*)::text from counters where n < 1000`); got != "0" {
			t.Errorf("the changes of %s rows are lost", got)
		}
	}
}

// TRUNCATE is refused while rows are moved, also to a transaction whose snapshot is older than the move; that of others goes on.
func TestTruncateAtEveryIsolationLevel(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	r := newFixture(t, 100)
	for _, level := range []string{"read committed", "repeatable read", "serializable"} {
		for name := range r.dsn {
			r.script(map[string]string{name: `begin isolation level ` + level + `; select count(*) from counters; truncate counters; rollback`})
		}
	}
	type session struct{ shard, level, code string }
	others := map[session]func(sql string) error{}
	for _, s := range []session{{"s1", "read committed", "RS003"}, {"s2", "read committed", "RS003"}, {"s1", "repeatable read", "40001"}, {"s2", "serializable", "40001"}} {
		conn := rig.Connect(t, r.dsn[s.shard])
		others[s] = func(sql string) error {
			_, err := conn.PgConn().Exec(context.Background(), sql).ReadAll()
			return err
		}
		if err := others[s](`begin isolation level ` + s.level + `; select count(*) from pg_class`); err != nil {
			t.Fatal(err)
		}
	}
	m := r.mover("a", nil)
	var compared sync.Once
	m.after = func(step shard.MoveStep) error {
		if step == shard.MoveCompare {
			compared.Do(func() {
				for s, run := range others {
					if err := run(`truncate counters`); code(err) != s.code {
						t.Errorf("%v: %v", s, err)
					}
					if err := run(`commit`); err != nil {
						t.Error(err)
					}
				}
			})
		}
		return nil
	}
	r.start(m)
	if p := r.await(r.request("s1", "s2", some(), 1))[0]; p.State != catalog.PartDone {
		t.Errorf("%s: %+v", p.State, p.Progress)
	}
	r.check()
	total := 0
	for name := range r.dsn {
		n, err := strconv.Atoi(r.text(name, `select count(*)::text from counters`))
		if err != nil {
			t.Fatal(err)
		}
		total += n
	}
	if total != 100 {
		t.Errorf("%d rows are left", total)
	}
}

// Whoever changes a shard's view keeps its writers waiting meanwhile. So a part that begins, for which much is looked up on both shards, does not keep the view locked.
func TestABeginningPartDoesNotHoldTheView(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	r := newFixture(t, 10)
	r.script(map[string]string{"s1": `begin; lock table ringside.override`})
	m := r.mover("a", nil)
	r.start(m)
	id := r.request("s1", "s2", some(), 1)
	rig.Await(t, "the source is asked for its overrides", func() bool {
		const locks = `select count(*)::text from pg_locks where relation = 'ringside.override'::regclass and `
		return r.text("s1", locks+`not granted`) != "0" &&
			r.text("s2", locks+`granted and mode = 'ShareRowExclusiveLock'`) != "0"
	})
	r.exec("s2", `select from ringside.view for update nowait`)
	r.script(map[string]string{"s1": `commit`})
	if p := r.await(id)[0]; p.State != catalog.PartDone {
		t.Errorf("%s: %+v", p.State, p.Progress)
	}
	r.check()
}
