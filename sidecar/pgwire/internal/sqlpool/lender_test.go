package sqlpool

import (
	"testing"
	"time"
)

func TestCautionEndsOnlyAfterBothTimeAndLoans(t *testing.T) {
	for _, c := range []struct {
		loans int
		after time.Duration
		want  bool
	}{{cautionLoans - 1, time.Hour, true}, {10 * cautionLoans, cautionTime - 1, true}, {cautionLoans, cautionTime, false}} {
		var got caution
		now := time.Now()
		got.raise(now)
		for range c.loans {
			got.end(now.Add(c.after))
		}
		if got.on != c.want {
			t.Errorf("%+v: got %v", c, got.on)
		}
	}
}

func TestASessionIsReservedOnlyWhileTransactionsMaySpread(t *testing.T) {
	const sessions = 3
	db := newDatabase(t)
	s := newSidecar(t, db, 5, Config{})
	user := db.conn.Config().User
	for _, c := range [sessions]*conn{s.acquire(user), s.acquire(user), s.acquire(user)} {
		s.release(c)
	}
	served := func(kind Kind, then func(*Borrower[*conn])) (n int) {
		s.do(func() {
			for range sessions {
				b := &Borrower[*conn]{}
				b.Begin(s.pools, user, kind)
				if c, ok := b.TryAcquire("s1", nil, nil); ok {
					defer b.Release(c)
					then(b)
					n++
				}
			}
		})
		return n
	}
	stay, spread := func(*Borrower[*conn]) {}, func(b *Borrower[*conn]) { b.Extend(true) }
	want := func(what string, got, wanted int) {
		t.Helper()
		if got != wanted {
			t.Errorf("%s got %d sessions, want %d", what, got, wanted)
		}
	}
	want("scattered statements", served(Autocommit, spread), sessions)
	want("the first blocks", served(Block, stay), sessions-1)
	for range cautionLoans {
		served(Block, stay)
	}
	want("blocks that keep to one shard", served(Block, stay), sessions)
	want("blocks that spread", served(Block, spread), sessions-1)
}
