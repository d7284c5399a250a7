package pgpool

import (
	"context"
	"testing"
	"time"

	"ringside/internal/rig"
)

func TestDiagnose(t *testing.T) {
	now := time.Now()
	at := now.Add(-time.Second)
	for _, c := range []struct {
		name string
		s    Symptoms
		want Diagnosis
	}{
		{"nothing waits", Symptoms{InUse: 5}, Fine},
		{"nothing waits, although a transaction is old",
			Symptoms{Activity: Activity{At: at, Idle: 1, Oldest: time.Hour}}, Fine},
		{"what was shed is forgotten", Symptoms{LastShed: now.Add(-recent)}, Fine},
		{"down", Symptoms{Down: true, Waiting: 3}, Down},
		{"not known what it does", Symptoms{Waiting: 1, InUse: 4}, Protecting},
		{"known too long ago",
			Symptoms{Waiting: 1, InUse: 4, Activity: Activity{At: now.Add(-recent), Locked: 4}}, Protecting},
		{"all work", Symptoms{Waiting: 9, InUse: 4, Activity: Activity{At: at, Working: 4}}, Protecting},
		{"all worked a moment ago",
			Symptoms{LastShed: at, InUse: 4, Activity: Activity{At: at, Working: 4}}, Protecting},
		{"half of them work",
			Symptoms{Waiting: 9, InUse: 4, Activity: Activity{At: at, Working: 2, Idle: 2}}, Protecting},
		{"few of them work",
			Symptoms{Waiting: 9, InUse: 5, Activity: Activity{At: at, Working: 1, Idle: 1}}, BudgetTooSmall},
		{"they are between two statements",
			Symptoms{Waiting: 9, InUse: 4, Activity: Activity{At: at, Idle: 3, Oldest: time.Second}}, BudgetTooSmall},
		{"they wait for each other",
			Symptoms{Waiting: 9, InUse: 4, Activity: Activity{At: at, Working: 1, Locked: 3, Oldest: time.Second}}, HotKey},
		{"another program holds a lock",
			Symptoms{Waiting: 9, InUse: 4, Activity: Activity{At: at, Locked: 4, Idle: 1, Oldest: longTransaction}}, LongTransaction},
		{"a transaction occupies a session",
			Symptoms{Waiting: 9, InUse: 1, Activity: Activity{At: at, Idle: 1, Oldest: time.Minute}}, LongTransaction},
		{"a long statement that blocks no other",
			Symptoms{Waiting: 9, InUse: 4, Activity: Activity{At: at, Working: 4, Oldest: time.Minute}}, Protecting},
	} {
		if got := Diagnose(c.s, now); got != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
}

// A long statement that only reads, such as a dump, blocks no other. Its age is not attributed to transactions that are
// idle for a moment, as those of writes are.
func TestALongReadIsNoLongTransaction(t *testing.T) {
	t.Parallel()
	db := newDatabase(t)
	db.exec(`create table users (id int)`)
	p := newPool(t, db.dsn, Config{})
	monitor := NewMonitor(p)
	defer monitor.Release()
	reader, ctx := connect(t, db.dsn), t.Context()
	if err := monitor.Reserve(ctx); err != nil {
		t.Fatal(err)
	}
	// The age of a session's transaction, or 0.
	seconds := func(pid uint32) float64 {
		return float64(db.count(`select coalesce(ceil(1e6 * extract(epoch from clock_timestamp() - xact_start)), 0)::bigint
from pg_stat_activity where pid = $1`, int32(pid))) / 1e6
	}
	ended := make(chan error, 1)
	pid := reader.PgConn().PID()
	go func() {
		_, err := reader.Exec(context.WithoutCancel(ctx), `select pg_sleep(600)`)
		ended <- err
	}()
	rig.Await(t, "the statement is long", func() bool { return seconds(pid) > 0.3 })
	for _, writes := range []bool{false, true} {
		db.exec(`begin`)
		if writes {
			db.exec(`insert into users values (1)`)
		}
		_ = p.ShedFull() // only a congested pool takes samples
		p.activity.set(Activity{})
		monitor.SampleActivity(ctx, monitor.Conn(), 0)
		a, own := p.Stats(time.Now()).Activity, seconds(db.conn.PgConn().PID())
		if a.At.IsZero() || a.Oldest <= 0 || a.Oldest.Seconds() > own {
			t.Errorf("%+v, but what may hold others up is %v s old, and the read %v s", a, own, seconds(pid))
		}
		db.exec(`rollback`)
	}
	db.exec(`select pg_terminate_backend($1)`, int32(pid))
	<-ended
}
