package sql

import (
	"fmt"
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/shard/origin"
)

// Promise P11 for the sidecar that changes a table. It is the only one, so no other sidecar can end its sessions.
func TestAStalledDriverKeepsNoLocksOnHealthyShards(t *testing.T) {
	t.Parallel()
	c := start(t, plan{shards: 2, defaultLimits: true, sharded: map[string]string{"accounts": "id"}, schema: `
create function gate() returns bool language sql set lock_timeout = 0
	as 'select pg_advisory_xact_lock_shared(7) is not null';
comment on function gate is 'ringside: local';
create table accounts (id bigint primary key);
create table frozen (id bigint primary key check (gate()));
create table silent (like frozen including all);
create table spread (like frozen including all)`})
	rig.Soak(t)
	s := &stall{bank: &bank{cluster: c, bankState: &bankState{}}}

	proceed := s.inCopy("frozen", "reference")
	resume := s.freeze(c.First())
	proceed()
	s.wantTableFree("frozen", 0, 1)
	resume()
	s.wantCopied("frozen")

	proceed = s.inCopy("spread", "shard", "--by", "id")
	resume = s.freeze(c.First())
	s.wantTableFree("spread", 0, 1)
	proceed()
	resume()
	s.wantCopied("spread")

	proceed = s.inCopy("silent", "reference")
	const copier = `select pid from pg_locks where locktype = 'advisory' and objid = 7 and not granted`
	slow := s.admin(1, copier)
	time.Sleep(lockLimit) // slow is not dead
	rig.Must(t, differ("the session that copies", s.admin(1, copier), slow))
	rig.Must(t, c.shards[1].Pause())
	s.wantTableFree("silent", 0)
	rig.Must(t, c.shards[1].Resume())
	proceed()
	s.wantCopied("silent")
	c.First().MustRun("move", "verify")
}

// inCopy fills a table and begins a change of it, whose COPY waits on s2 until proceed is called.
func (s *stall) inCopy(table, change string, flags ...string) (proceed func()) {
	s.Helper()
	s.admin(0, "insert into "+table+" select generate_series(1, 100)")
	gate := connect(s, s.direct(1, "postgres"))
	gate.exec("select pg_advisory_lock(7)")
	s.First().MustRun(append([]string{"table", change, table}, flags...)...)
	gate.await("1", "select count(*) from pg_locks where locktype = 'advisory' and objid = 7 and not granted")
	return gate.close
}

// wantTableFree fails unless a table, and the lock that writers of reference tables need, are free within lockLimit.
func (s *stall) wantTableFree(table string, shards ...int) {
	s.Helper()
	began := time.Now()
	for _, shard := range shards {
		left := max(lockLimit-time.Since(began), time.Millisecond)
		_, err := connect(s, s.direct(shard, "postgres")).try(fmt.Sprintf(
			"set statement_timeout = %d; lock %s; select ringside.lock_references()", left.Milliseconds(), table))
		if err != nil {
			s.Errorf("table %s is still locked on %s: %v", table, s.shards[shard].Name, err)
		}
	}
	s.Logf("waited %v for table %s", time.Since(began), table)
}

// wantCopied waits for the end of a table's change.
func (s *stall) wantCopied(table string) {
	s.Helper()
	connect(s, s.direct(1, "postgres")).await("t", "select count(*) > 0 from "+table)
	connect(s, s.direct(0, "postgres")).await("0",
		fmt.Sprintf("select count(*) from pg_locks where classid = %d", origin.LockTableWork))
	s.awaitShardServed(1)
	rig.Must(s, differ(table, connect(s, s.endpoint()).exec("select count(*) from "+table), "100"))
}
