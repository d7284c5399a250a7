package origin

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/shard"
)

// queued is how many writes of a row have a turn or wait for one.
func (qs *rowQueues) queued(key string) int {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	if q := qs.byKey[key]; q != nil {
		return q.writes
	}
	return 0
}

func TestWaitersForOneRowLeaveSessionsToOtherRows(t *testing.T) {
	t.Parallel()
	const waiters = 150
	f := newRowFixture(t, Config{QueueLimit: waiters - rowWriters}, "", []string{"r:{id:int} r"},
		`create table r (id bigint primary key, n int)`, `insert into r values (1, 0)`)
	queues := &f.pools["s1"].rowQueues
	f.exec(`begin; select from r for update`)
	var writes sync.WaitGroup
	for range waiters {
		writes.Go(func() { f.want(`INCR r:1 n`, "changed") })
	}
	rig.Await(t, "all wait", func() bool { return queues.queued("r:1") == waiters && f.Pools()[0].InUse == rowWriters })
	f.want(`INCR r:2 n`, "inserted")
	k := f.key("r:1")
	if _, err := f.AdmitRow(t.Context(), "s1", &k); !errors.Is(err, shard.ErrOverloaded) {
		t.Errorf("one more than may wait: %v", err)
	}
	f.exec(`commit`)
	writes.Wait()
	f.wantSQL(`select n::text from r where id = 1`, "150")
	if len(queues.byKey) != 0 {
		t.Errorf("%d queues are left", len(queues.byKey))
	}
}

func TestTheWaitForARowEnds(t *testing.T) {
	t.Parallel()
	f := newRowFixture(t, Config{LockTimeout: 20 * time.Millisecond}, "", []string{"r:{id:int} r"})
	k := f.key("r:1")
	for range rowWriters {
		if _, err := f.pools["s1"].awaitTurn(t.Context(), k.Text); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := f.AdmitRow(t.Context(), "s1", &k); !errors.Is(err, shard.ErrLocked) || f.Pools()[0].Locked != 1 {
		t.Errorf("behind writes that stand still: %v, %d counted", err, f.Pools()[0].Locked)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := f.AdmitRow(ctx, "s1", &k); err == nil {
		t.Error("a caller that has left was admitted")
	}
	if n := f.pools["s1"].rowQueues.queued("r:1"); n != rowWriters {
		t.Errorf("%d writes are counted", n)
	}
}
