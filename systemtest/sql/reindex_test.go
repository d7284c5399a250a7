package sql

import (
	"strings"
	"testing"

	"ringside/internal/rig"
)

const restNamesSQL = `select count(*) from pg_class where relname ~ '^rests_(not|[0-9a-f]{32})$'`

// interruptReindex cancels a REINDEX CONCURRENTLY of a table on s1, which leaves an invalid copy of each index. The
// suffix of their names, ccnew or ccold, chooses whether that is before or after the new indexes have taken over.
func (r restRig) interruptReindex(table, suffix string) {
	r.Helper()
	blocker, reindexer := connect(r, r.direct(0, "postgres")), connect(r, r.direct(0, "postgres"))
	mode := map[string]string{"ccnew": "row exclusive", "ccold": "access share"}[suffix]
	blocker.exec("begin; lock table " + table + " in " + mode + " mode")
	pid, ended := reindexer.exec("select pg_backend_pid()"), make(chan error)
	go func() {
		_, err := reindexer.try("reindex table concurrently " + table)
		ended <- err
	}()
	connect(r, r.direct(0, "postgres")).await("t", "select pg_cancel_backend("+pid+") from pg_index where indrelid = '"+
		table+"'::regclass and indexrelid::regclass::text ~ '_"+suffix+"$' limit 1")
	if err := <-ended; err == nil {
		r.Fatal("REINDEX was not cancelled")
	}
	blocker.exec("rollback")
}

// Guards P4: whatever an interrupted REINDEX has left, a move ends the rest, and the shard can rest again afterwards.
func TestAMoveEndsTheRestAfterAnInterruptedReindex(t *testing.T) {
	t.Parallel()
	const table = "ringside.owner_digest"
	for name, leave := range map[string]func(restRig){
		"an old copy": func(r restRig) { r.interruptReindex(table, "ccold") },
		"a new copy":  func(r restRig) { r.interruptReindex(table, "ccnew") },
		"a copy that a release has renamed": func(r restRig) {
			r.interruptReindex(table, "ccold")
			left := r.admin(0, `select oid::regclass from pg_class where relname ~ '^rests_.*_ccold$'`)
			r.admin(0, "alter index "+left+" rename to rests_not")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRestRig(start(t, restPlan(1))).in(t)
			r.awaitFenced(r.First(), "1")
			connect(t, r.direct(0, "postgres")).await("t", restsSQL)
			leave(r)

			tx := r.begin(r.First(), r.insert(1))
			holder := r.holderOn(0)
			r.First().MustRun(r.moveCommand()...)
			rig.Must(t, r.awaitHeldUp(r.First(), holder))
			const fences = `select string_agg(relname, ' ') from pg_class where relname ~ '^rests_[0-9a-f]{32}$'`
			if names := r.admin(0, fences); names != "NULL" {
				t.Fatalf("during the move, a transaction can take the fence by %s", names)
			}
			connect(t, r.endpoint()).exec(r.insert(2))
			tx.exec("commit")
			rig.Must(t, r.awaitRows("1,2"))

			r = r.in(t)
			r.begin(r.First(), r.insert(1)).exec("commit")
			connect(t, r.direct(0, "postgres")).want("1", restNamesSQL)
		})
	}
}

// Guards P4: owners do not change while anything has a name by which the fence can be taken.
func TestNoOwnerChangesWhileTheFenceCanBeTaken(t *testing.T) {
	t.Parallel()
	r := newRestRig(start(t, restPlan(1))).in(t)
	r.awaitFenced(r.First(), "1")
	admin := connect(t, r.direct(0, "postgres"))
	admin.await("t", restsSQL)
	admin.exec("create view ringside.rests_" + strings.Repeat("0", 32) + " as select")
	admin.wantError("55P03", "update ringside.owner set state = state")
}

// The copies of a move's index are ringside's too: they hold up no move, and are dropped with the index.
func TestAnInterruptedReindexLeavesNoIndexOfAMove(t *testing.T) {
	t.Parallel()
	const count = `select count(*) from pg_class where relname ~ '^items_ringside_idx'`
	r := newRestRig(start(t, restPlan(1))).in(t)
	connect(t, r.endpoint()).exec(r.insert(1))
	r.admin(0, "create index items_ringside_idx on public.items (ringside.vnode(tenant::text), tenant, n)")
	r.interruptReindex("public.items", "ccnew")
	r.First().MustRun(append(r.moveCommand(), "--wait")...)
	rig.Must(t, r.awaitRows("1"))
	connect(t, r.direct(0, "postgres")).await("0", count)
}
