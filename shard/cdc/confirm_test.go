package cdc

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/rig"
)

func TestMayMatch(t *testing.T) {
	for names, want := range map[string]bool{
		"": false, "standby1": false, "ANY 1 (a, b)": false, "ringside": false,
		"*": true, "ANY 1 (*)": true, `FIRST 2 (a, "*")`: true, `"ringside changes"`: true, `a, "Ringside Changes"`: true,
	} {
		if got := mayMatch(names); got != want {
			t.Errorf("%q: %v", names, got)
		}
	}
}

// awaitConfirmed waits until the slot has moved past all that is in the log at present.
func (b *bed) awaitConfirmed() {
	b.t.Helper()
	end := b.text("select pg_current_wal_lsn()")
	rig.Await(b.t, "the slot is confirmed up to "+end, func() bool {
		return b.text("select bool_and(confirmed_flush_lsn >= $1::text::pg_lsn) from pg_replication_slots", end) == "true"
	})
}

// setStandbys sets synchronous_standby_names, and waits until commits obey it.
func (b *bed) setStandbys(names string) {
	b.t.Helper()
	b.exec("alter system set synchronous_standby_names = '" + names + "'")
	b.exec("select pg_reload_conf()")
	rig.Await(b.t, "the setting is read", func() bool {
		return b.text("select current_setting('synchronous_standby_names')") == names
	})
	b.exec("checkpoint") // the checkpointer tells the other processes
}

// commitSynchronously starts an update of the table other that waits for a synchronous standby.
func (b *bed) commitSynchronously() (pid int, ended chan error) {
	b.t.Helper()
	writer := b.connect()
	const prepare = "select pg_backend_pid() from set_config('synchronous_commit', 'on', false)"
	if err := writer.QueryRow(b.t.Context(), prepare).Scan(&pid); err != nil {
		b.t.Fatal(err)
	}
	ended = make(chan error, 1)
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		_, err := writer.Exec(ctx, "insert into other values (pg_backend_pid())", pgx.QueryExecModeSimpleProtocol)
		ended <- err
	}()
	return pid, ended
}

// Promise P9: whatever the setting is changed to under the stream, following goes on and the slot moves, but no commit
// is confirmed by it; and a real standby that connects after it is the one that counts.
func TestTheStreamIsNoSynchronousStandby(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	server := rig.OwnPostgres(t, map[string]string{"synchronous_commit": "local"})
	b, admin := ownedBed(t, server, "")
	cfg := quick()
	cfg.Beat = 50 * time.Millisecond
	var s sink
	f, _ := b.follow(cfg, &s)
	b.awaitRole(f, Active)
	for _, names := range []string{"ANY 1 (*)", `"ringside changes"`, "another", "*"} {
		admin.setStandbys("")
		admin.awaitConfirmed()
		admin.awaitConfirmed() // by a stream that began under this setting
		admin.setStandbys(names)
		pid, ended := b.commitSynchronously()
		waiting := func() bool {
			return admin.text("select wait_event from pg_stat_activity where pid = $1", pid) == "SyncRep"
		}
		rig.Await(t, "the commit waits under "+names, waiting)
		b.probe(&s)
		admin.awaitConfirmed()
		if !waiting() {
			t.Fatalf("%s: the commit was confirmed without a standby: %v", names, <-ended)
		}
		if got := admin.text("select string_agg(sync_state, ' ') from pg_stat_replication where sync_state <> 'async'"); got != "" {
			t.Errorf("%s: the stream is %s", names, got)
		}
		admin.exec("select pg_cancel_backend($1)", pid)
		<-ended
	}
	server.Standby(t)
	_, ended := b.commitSynchronously()
	if err := <-ended; err != nil {
		t.Errorf("a commit with a real standby: %v", err)
	}
	b.probe(&s)
	if got := s.flushes(); len(got) > 0 {
		t.Errorf("flushed %q, but nothing was missed", got)
	}
	if err := server.Stop(); err != nil { // a shutdown waits for every stream's last position
		t.Error(err)
	}
}
