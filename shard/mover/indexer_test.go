package mover

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/rig"
	"ringside/shard"
	"ringside/shard/catalog"
)

// newUnindexed has three sharded tables without an index: notes and the partitioned events are large, tags is small.
func newUnindexed(t *testing.T) plainFixture {
	t.Helper()
	r := newPlainFixture(t, 0, notesTable, partitionedEvents, `create table early partition of events default`,
		`create table tags (id int primary key, author int not null)`)
	r.mu.Lock()
	r.ring.TransientIndexes, r.ring.Home = true, "s1"
	r.mu.Unlock()
	r.exec("s1", `insert into notes select n, n % 500, 0 from generate_series(1, 7000) n;
insert into events select 't' || n % 300, n % 20, n, 0 from generate_series(1, 7000) n;
insert into tags select n, n from generate_series(1, 600) n; analyze notes, events, tags`)
	r.both(`select ringside.guard_table('notes', 'author'), ringside.guard_table('events', 'token'),
	ringside.guard_table('tags', 'author')`)
	return r
}

// indexedTables names the tables with an index of ringside's, valid or not, on s1 and on s2.
func (r *fixture) indexedTables() string {
	r.t.Helper()
	const sql = `select coalesce(string_agg(x.indrelid::regclass::text, ' ' order by x.indrelid::regclass::text), '')
from pg_index x join pg_class c on c.oid = x.indexrelid where c.relname ~ '_ringside_idx'`
	return r.text("s1", sql) + "|" + r.text("s2", sql)
}

const allIndexed, noneIndexed = "early events notes|early events notes", "|"

func (r *fixture) wantIndexed(when, want string) {
	r.t.Helper()
	if got := r.indexedTables(); got != want {
		r.t.Errorf("%s these tables have an index: %q, want %q", when, got, want)
	}
}

func (r *fixture) allRows() [3]string {
	return [3]string{r.digest("notes"), r.digest("events"), r.digest("tags")}
}

// wantEnd waits for a move, after which the shards must have the given rows, each where it belongs, and no index.
func (r *fixture) wantEnd(id int64, state catalog.PartState, rows [3]string) {
	r.t.Helper()
	for _, p := range r.await(id) {
		if p.State != state {
			r.t.Errorf("a part is %s, want %s: %+v", p.State, state, p.Progress)
		}
	}
	r.wantIndexed("after the move", noneIndexed)
	if r.allRows() != rows {
		r.t.Error("the shards have other rows")
	}
	r.check()
}

// writer opens a transaction that an index build on notes has to wait for.
func (r *fixture) writer() (conn *pgx.Conn, reason string) {
	r.t.Helper()
	conn = rig.Connect(r.t, r.dsn["s1"])
	_, err := conn.Exec(r.t.Context(), `begin; lock table notes in row exclusive mode`)
	rig.Must(r.t, err)
	return conn, fmt.Sprint("shard s1 builds an index on table public.notes, and waits for process ", conn.PgConn().PID())
}

// Guards P9: only large tables have an index, and only during a move, which builds it again if a migration drops it.
func TestIndexesExistOnlyDuringAMove(t *testing.T) {
	t.Parallel()
	r := newUnindexed(t)
	m, rows := r.mover("a", nil), r.allRows()
	if p := r.wantPlan(m, Request{Key: "7", To: "s2"}, ""); p.Parts[0].Rows != 14+1 {
		t.Errorf("the plan expects %d rows of a shard key, want 15", p.Parts[0].Rows)
	}
	r.exec("s2", `begin; set local ringside.mover = on; insert into tags values (1, 1); commit`)
	r.wantPlan(m, Request{To: "s2", Vnodes: []uint16{vnodeOf("1")}}, "table public.tags holds rows of what is to come")
	r.wantPlan(m, Request{To: "s2", Vnodes: []uint16{vnodeOf("2")}}, "")
	r.exec("s2", `truncate tags`)
	r.wantIndexed("after the plans", noneIndexed)

	m.after, _ = once(func(step shard.MoveStep) error {
		switch step {
		case shard.MoveExpect:
			r.wantIndexed("before the copy", allIndexed)
			rig.Must(t, m.DropIndexes(t.Context()))
			r.wantIndexed("after DropIndexes in a move", allIndexed)
		case shard.MoveGive:
			r.exec("s1", `drop index notes_ringside_idx`)
		case shard.MoveClean:
			r.wantIndexed("after the clean-up", allIndexed)
		}
		return nil
	})
	r.start(m)
	r.wantEnd(r.request("s1", "s2", some(), 1), catalog.PartDone, rows)
	if got := r.text("s2", `select (exists (select from tags) and exists (select from notes))::text`); got != "true" {
		t.Error("a table's rows have not moved")
	}
}

func TestACopyBuildsTheIndexThatAMigrationHasDropped(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	r := newUnindexed(t)
	m, rows := r.mover("a", nil), r.allRows()
	m.after, _ = once(func(step shard.MoveStep) error {
		switch step {
		case shard.MoveCapture:
			r.both(`drop index notes_ringside_idx, events_ringside_idx`)
		case shard.MoveCompare:
			r.wantIndexed("after the comparison", allIndexed)
		}
		return nil
	})
	r.start(m)
	// The rate makes the copy outlast the pause between two looks at the indexes.
	id, err := r.journal.CreatePacedMove(t.Context(), 0, 300, []catalog.NewPart{{From: "s1", To: "s2", Vnodes: some()}})
	rig.Must(t, err)
	r.wantEnd(id, catalog.PartDone, rows)
}

// Guards P9: a build that is given up leaves an invalid index, which goes too.
func TestNoIndexOutlastsAnInterruptedMove(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	r := newUnindexed(t)
	rows := r.allRows()
	cancel := func(id int64) {
		_, _, err := r.journal.CancelMove(context.Background(), id)
		rig.Must(t, err)
	}

	// A cancellation ends the build. The open transaction holds up neither that nor the end of the move.
	stop := r.start(r.mover("a", nil))
	open, waits := r.writer()
	id := r.request("s1", "s2", some(), 1)
	r.awaitReason(id, waits)
	cancel(id)
	if p := r.await(id)[0]; p.State != catalog.PartCancelled {
		t.Errorf("the part is %s: %+v", p.State, p.Progress)
	}
	r.wantIndexed("beside the open transaction", "notes|")
	rig.Must(t, open.Close(t.Context()))
	rig.Must(t, r.mover("b", nil).DropIndexes(t.Context()))
	r.wantIndexed("after DropIndexes", noneIndexed)
	stop()

	// A cancellation after the copy.
	m := r.mover("a", nil)
	id = r.request("s1", "s2", some(), 1)
	m.after, _ = once(func(step shard.MoveStep) error {
		if step == shard.MoveCopy {
			cancel(id)
			r.heard()
		}
		return nil
	})
	stop = r.start(m)
	r.wantEnd(id, catalog.PartCancelled, rows)
	stop()

	// One driver is stopped in a build, and later ones die after each step, the last before it has dropped anything.
	stop = r.start(r.mover("a", short))
	open, waits = r.writer()
	id = r.request("s1", "s2", some(), 1)
	r.awaitReason(id, waits)
	stop()
	rig.Must(t, open.Close(t.Context()))
	after, seen := once(func(shard.MoveStep) error { return errCrash })
	m = r.mover("b", func(c *Config) { c.Lease = 2 * reportEvery })
	m.after = after
	r.start(m)
	r.wantEnd(id, catalog.PartDone, rows)
	r.made(seen(), []shard.MoveStep{shard.MoveCopy, shard.MoveClean, shard.MoveForget})
}

// An older build needs the indexes for as long as it may drive. Then they go, and the operator's own stay.
func TestIndexesOfOlderBuildsAreDropped(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	r := newPlainFixture(t, 0, notesTable, `create table mine (id int primary key)`)
	r.shardTable("notes", "author")
	r.both(`select ringside.guard_table('mine', 'id'); create index by_vnode on mine (ringside.vnode(id::text), id);
alter table notes rename author to writer; delete from ringside.shard_column_number`)
	m := r.mover("a", nil)
	rig.Must(t, m.DropIndexes(t.Context()))
	r.wantIndexed("beside older builds", "notes|notes")
	r.mu.Lock()
	r.ring.TransientIndexes = true
	r.mu.Unlock()
	rig.Must(t, m.DropIndexes(t.Context()))
	r.wantIndexed("without older builds", noneIndexed)
	got := r.text("s1", `select string_agg(concat_ws(' ', tbl, shard_by, guarded, indexed), ', ' order by tbl::text)
from ringside.sharded_table`)
	if want := "counters id t t, mine id t t, notes writer t f"; got != want {
		t.Errorf("the tables are %q, want %q", got, want)
	}
}

// A repair tells the owner of a vnode by its rows, which it finds without an index.
func TestARepairFindsRowsWithoutAnIndex(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	r := newUnindexed(t)
	r.exec("s2", `begin; set local ringside.mover = on; insert into tags values (1, 1), (2, 2); commit`)
	work, err := r.mover("a", nil).BeginTableWork(t.Context(), TableChange{Home: "s1"})
	rig.Must(t, err)
	defer work.Close(t.Context())
	repair := &repair{work: work, deps: work.mover.deps}
	repair.cluster, _, err = repair.deps.findFaults(t.Context(), work.readOwnership)
	rig.Must(t, err)
	one, two, three := vnodeOf("1"), vnodeOf("2"), vnodeOf("3")
	got, err := repair.holders(t.Context(), scope{vnodes: []uint16{one, two, three}, without: []string{"2"}})
	rig.Must(t, err)
	if text := fmt.Sprint(got[one], got[two], got[three]); text != "[s1 s2] [] [s1]" {
		t.Errorf("the holders are %s", text)
	}
}

// BenchmarkIndexPerMove moves all rows of a table back and forth, by turns in a cluster that keeps the index of vnodes
// and in one that builds it for each move.
func BenchmarkIndexPerMove(b *testing.B) {
	const rows = 200_000
	var clusters [2]plainFixture
	for i := range clusters {
		r := newPlainFixture(b, 0, `create table wide (id bigint primary key, note text)`)
		r.mu.Lock()
		r.ring.TransientIndexes, r.ring.Home = i == 1, "s1"
		r.mu.Unlock()
		r.exec("s1", fmt.Sprintf(`insert into wide select n, rpad('note ' || n, 80) from generate_series(1, %d) n`, rows))
		r.exec("s1", `vacuum analyze wide`)
		r.both(`select ringside.guard_table('wide', 'id')`)
		r.start(r.mover("a", nil))
		clusters[i] = r
	}
	from, to := "s1", "s2"
	round := func() (took [2]time.Duration) {
		for i, r := range clusters {
			r.exec(to, `truncate wide`) // the dead rows of the last move
			begun := time.Now()
			if p := r.await(r.request(from, to, every(1), 1))[0]; p.State != catalog.PartDone || p.Copied != rows {
				b.Fatalf("%s: %+v", p.State, p.Progress)
			}
			took[i] = time.Since(begun)
		}
		from, to = to, from
		return took
	}
	round() // the first cluster builds its index too
	var kept, built time.Duration
	for b.Loop() {
		took := round()
		b.Logf("with the index %v, building it %v", took[0], took[1])
		kept, built = kept+took[0], built+took[1]
	}
	b.ReportMetric(built.Seconds()/kept.Seconds(), "built:kept")
}
