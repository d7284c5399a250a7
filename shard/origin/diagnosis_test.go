package origin

import (
	"context"
	"testing"
	"time"

	"ringside/internal/rig"
)

// What the shard's own sessions do is asked while requests are shed, and only then.
func TestALongTransactionIsFound(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{QueueLimit: 1, QueueWait: 50 * time.Millisecond}, usersTable, `insert into users values (1, 'a')`)
	f.SetLimit("s1", 2)
	f.run()
	if d := f.Pools()[0].Diagnosis; d != Fine {
		t.Errorf("at rest: %s", d)
	}
	f.exec(`begin`)
	f.exec(`update users set name = 'b' where id = 1`)
	k := key(t, users(t), "user:1")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for ctx.Err() == nil {
			both := make(chan error, 2)
			for range 2 {
				go func() {
					_, err := f.Write(ctx, "s1", at, upsert(t, k, `{"name":"c"}`), nil)
					both <- err
				}()
			}
			<-both
			<-both
		}
	}()
	rig.Await(t, "the transaction is long", func() bool { return f.Pools()[0].Diagnosis == LongTransaction })
	cancel()
	f.exec(`rollback`)
	<-ended
}

func TestDiagnoseReadsEachFieldOfPoolStats(t *testing.T) {
	now := time.Now()
	oneWorks := Activity{At: now, Working: 1}
	for want, s := range map[Diagnosis]PoolStats{
		Fine:           {InUse: 5, Activity: oneWorks},
		Down:           {DownSince: now},
		Protecting:     {LastShed: now},
		BudgetTooSmall: {Waiting: 1, InUse: 5, Activity: oneWorks},
	} {
		if got := Diagnose(s, now); got != want {
			t.Errorf("%+v: %s, want %s", s, got, want)
		}
	}
}
