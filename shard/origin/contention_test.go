package origin

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/shard"
)

// withLockedRow returns a shard whose row r:1 is locked by an open transaction of the fixture's own session.
func withLockedRow(t *testing.T, cfg Config) rowFixture {
	f := newRowFixture(t, cfg, "", []string{"r:{id:int} r", "child:{id:int} child"},
		`create table r (id bigint primary key, n int)`, `insert into r values (1, 0)`,
		`create table child (id bigint primary key, r bigint references r deferrable initially deferred)`)
	f.exec(`begin; select from r for update`)
	return f
}

// waitingSQL counts the sessions that wait for the transaction of the one that asks.
const waitingSQL = `select count(*)::text from pg_locks
where not granted and pg_backend_pid() = any(pg_blocking_pids(pid))`

// See the interleaving in contention.go.
func TestWritesOfALockedRowDoNotKeepTheViewFromChanging(t *testing.T) {
	t.Parallel()
	const lockTimeout, writers = time.Second, 4
	f := withLockedRow(t, Config{LockTimeout: lockTimeout, AdminTimeout: plenty})
	f.exec(`insert into r select generate_series(2, $1::int), 0`, writers)
	f.run()
	ctx, stop := context.WithCancel(t.Context())
	var writes sync.WaitGroup
	defer writes.Wait()
	defer stop()
	for i := range writers {
		writes.Go(func() {
			for ctx.Err() == nil {
				f.do(fmt.Sprintf(`INCR r:%d n`, 1+i))
			}
		})
		time.Sleep(lockTimeout / writers) // so that they do not all time out during one attempt
	}
	rig.Await(t, "writes wait", func() bool { return f.text(waitingSQL) != "0" })
	next := shard.View{Epoch: at.Epoch + 1, Phase: shard.Done}
	if got, err := f.Advance(ctx, "s1", next, nil); err != nil || !got.Same(next) {
		t.Errorf("the view is %v: %v", got, err)
	}
}

func TestAWriteThatYieldsIsDoneOnce(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ write, result, sum string }{
		"in its statement": {`INCR r:1 n`, "changed", `select sum(n)::text from r`},
		"in its commit":    {`SET child:1 {"r":1}`, "inserted", `select sum(r)::text from child`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := withLockedRow(t, Config{})
			f.pools["s1"].contendedAt.Store(new(time.Now().Add(time.Hour)))
			var write sync.WaitGroup
			write.Go(func() { f.want(c.write, c.result) })
			attempts := map[string]bool{"<none>": true}
			rig.Await(t, "it makes several attempts", func() bool {
				attempts[f.text(strings.Replace(waitingSQL, "count(*)", "virtualtransaction", 1))] = true
				return len(attempts) > 3
			})
			f.exec(`commit`)
			write.Wait()
			f.wantSQL(c.sum, "1")
			if n := f.Pools()[0].Locked; n != 0 {
				t.Errorf("%d attempts count as failures", n)
			}
		})
	}
}

func TestAWriteThatYieldsEndsAtTheLockTimeout(t *testing.T) {
	t.Parallel()
	const lockTimeout = 6 * yieldAfter
	f := withLockedRow(t, Config{LockTimeout: lockTimeout})
	f.pools["s1"].contendedAt.Store(new(time.Now()))
	began := time.Now()
	got := f.do(`INCR r:1 n`)
	if took := time.Since(began); !strings.Contains(got, shard.ErrLocked.Error()) || took < lockTimeout-yieldAfter {
		t.Errorf("after %v: %s", took, got)
	}
}

// A wait without lock_timeout stands for one whose timer the server's clock has put off. Guards P9 too.
func TestAChangeThatOutlastsItsLockTimeoutIsCancelled(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{})
	const applications = 7
	f.exec(fmt.Sprintf(`begin; select pg_advisory_xact_lock_shared(%d, 0), pg_advisory_xact_lock(%d, 0)`,
		LockGlobal, applications))
	ctx, cancel := context.WithTimeout(t.Context(), plenty)
	defer cancel()
	queue := func(function string, class int) <-chan error {
		conn, ended := rig.Connect(t, f.dsn), make(chan error, 1)
		pid := conn.PgConn().PID()
		go func() {
			_, err := conn.Exec(ctx, fmt.Sprintf(`select %s(%d, 0)`, function, class))
			ended <- err
		}()
		rig.Await(t, "it has waited for long", func() bool {
			return f.text(`select (waitstart < clock_timestamp() - $2::interval)::text from pg_locks
where pid = $1 and not granted`, pid, overdueWait) == "true"
		})
		return ended
	}
	application := queue("pg_advisory_xact_lock", applications)
	change := queue("pg_advisory_xact_lock", LockGlobal)
	writer := queue("pg_advisory_xact_lock_shared", LockGlobal)
	f.run()
	if err := <-change; code(err) != codeQueryCanceled {
		t.Errorf("the change: %v", err)
	}
	if err := <-writer; err != nil {
		t.Errorf("the writer behind it: %v", err)
	}
	f.exec(`commit`)
	if err := <-application; err != nil {
		t.Errorf("a wait for another lock: %v", err)
	}
}

// One wait under a longer LockTimeout stands for many short ones.
func TestAWriteWhoseTimeEndsBehindOtherWritersIsLocked(t *testing.T) {
	t.Parallel()
	for name, write := range map[string]string{"for a row": `INCR r:1 n`, "for a unique value": `SET r:3 {"n":7}`} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newRowFixture(t, Config{WriteTimeout: 3 * time.Second, grace: plenty / 4}, "", []string{"r:{id:int} r"},
				`create table r (id bigint primary key, n int unique)`, `insert into r values (1, 0)`)
			f.want(`INCR r:1 n`, "changed") // opens the session
			f.exec(`begin; select from r for update; insert into r values (2, 7)`)
			if got := f.do(write); !strings.Contains(got, shard.ErrLocked.Error()) {
				t.Errorf("got %s", got)
			}
			f.exec(`rollback`)
			f.wantSQL(`select sum(n)::text from r`, "1")
		})
	}
}

func TestAStatementGetsOnlyTheTimeThatItsWriteHasLeft(t *testing.T) {
	t.Parallel()
	f := newRowFixture(t, Config{}, "", []string{"r:{id:int} r"},
		`create table r (id bigint primary key, n int, allowed interval)`, `insert into r values (1, 0)`,
		`create function note() returns trigger language plpgsql as
		$$ begin new.allowed := current_setting('statement_timeout'); return new; end $$`,
		`create trigger note before update on r for each row execute function note()`)
	f.exec(`begin; lock table r`) // preparing the statement waits
	var write sync.WaitGroup
	write.Go(func() { f.want(`INCR r:1 n`, "changed") })
	rig.Await(t, "it has waited for a second", func() bool {
		return f.text(waitingSQL+` and waitstart < clock_timestamp() - interval '1s'`) == "1"
	})
	f.exec(`commit`)
	write.Wait()
	most := f.pools["s1"].cfg.WriteTimeout - time.Second
	if f.text(`select (allowed <= $1::interval)::text from r`, most) != "true" {
		t.Errorf("statement_timeout was %s, want at most %v", f.text(`select allowed::text from r`), most)
	}
}
