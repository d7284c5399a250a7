package movepause

import (
	"context"
	"encoding/json"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

const (
	moving  = 7
	staying = 8
	block   = 250 * time.Millisecond
)

// A sidecar is one Gate with its open transactions.
type sidecar struct {
	sync.Mutex
	gate  Gate
	epoch uint64
	open  map[*Transaction]bool
}

// twoSidecars also returns the context of their mover.
func twoSidecars(t *testing.T) (a, b *sidecar, ctx context.Context) {
	a, b = &sidecar{epoch: 1, open: map[*Transaction]bool{}}, &sidecar{epoch: 1, open: map[*Transaction]bool{}}
	return a, b, WithSidecars(t.Context(), func(_ context.Context, question []byte) [][]byte {
		released, withoutPort := []byte(`{}`), []byte(nil)
		return [][]byte{a.answer(t, question), b.answer(t, question), released, withoutPort}
	})
}

func (s *sidecar) answer(t *testing.T, question []byte) []byte {
	s.Lock()
	defer s.Unlock()
	var in, out Envelope
	if err := json.Unmarshal(question, &in); err != nil {
		t.Fatal(err)
	}
	s.gate.Apply(in.Order, time.Now())
	for tx := range s.open {
		out.Report.Add(tx.Report(in.Order, tx.rows.count > 0, time.Now()))
	}
	encoded, _ := json.Marshal(out)
	return encoded
}

func (s *sidecar) admits(tx *Transaction, vnode uint16) bool {
	s.Lock()
	defer s.Unlock()
	s.open[tx] = true
	rows := tx.Rows()
	rows.Add(vnode)
	return s.gate.Admit(tx, &rows, s.epoch, time.Now())
}

func (s *sidecar) use(tx *Transaction, vnode uint16) *Transaction {
	for !s.admits(tx, vnode) {
		time.Sleep(time.Millisecond)
	}
	return tx
}

func (s *sidecar) end(tx *Transaction) {
	s.Lock()
	defer s.Unlock()
	delete(s.open, tx)
}

// wantOpen checks which rows a new transaction may use.
func (s *sidecar) wantOpen(t *testing.T, movingRows, otherRows bool) {
	t.Helper()
	for vnode, want := range map[uint16]bool{moving: movingRows, staying: otherRows} {
		tx := &Transaction{}
		if got := s.admits(tx, vnode); got != want {
			t.Errorf("vnode %d: admitted is %t, want %t", vnode, got, want)
		}
		s.end(tx)
	}
}

// begin checks that the mover waits for about as long as want.
func begin(ctx context.Context, t *testing.T, want time.Duration) *Pause {
	t.Helper()
	p, began := &Pause{}, time.Now()
	p.Begin(ctx, []uint16{moving}, block)
	if took := time.Since(began); took < want || took > want+2*lastPoll {
		t.Errorf("the mover has waited for %v, want about %v", took, want)
	}
	return p
}

func TestOnlyUsersOfTheMovingRowsWaitAndAreWaitedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, ctx := twoSidecars(t)
		a.use(&Transaction{}, staying)
		user := b.use(&Transaction{}, moving)
		time.AfterFunc(Short/2, func() {
			a.wantOpen(t, false, true)
			b.end(b.use(user, moving))
		})
		p := begin(ctx, t, Short/2)
		a.epoch = 2
		p.End(ctx, 2)
		a.wantOpen(t, true, true)
		b.wantOpen(t, false, true)
		b.epoch = 2
		b.wantOpen(t, true, true)
	})
}

func TestAWaitingHolderOfALockIsLetThrough(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, ctx := twoSidecars(t)
		blocked, holder := a.use(&Transaction{}, moving), b.use(&Transaction{}, staying)
		time.AfterFunc(time.Millisecond, func() {
			b.use(holder, moving)
			a.wantOpen(t, false, false)
			b.end(holder)
			a.end(blocked)
		})
		begin(ctx, t, stallAfter)
		a.wantOpen(t, false, true)
	})
}

func TestALongTransactionIsWaitedForOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _, ctx := twoSidecars(t)
		a.use(&Transaction{}, moving)
		begin(ctx, t, Short).End(ctx, 1)
		begin(ctx, t, 0)
	})
}

func TestAWaitDoesNotMakeATransactionLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _, ctx := twoSidecars(t)
		tx, thawed := a.use(&Transaction{}, staying), begin(ctx, t, 0)
		time.AfterFunc(2*Short, func() { thawed.End(ctx, 1) })
		a.use(tx, moving)
		begin(ctx, t, Short)
	})
}

func TestThePauseOfADeadMoverExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _, ctx := twoSidecars(t)
		begin(ctx, t, 0)
		time.Sleep(block + leaseMargin)
		a.wantOpen(t, false, true)
		time.Sleep(time.Millisecond)
		a.wantOpen(t, true, true)
	})
}

func TestALateOrderDoesNotRenewAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _, ctx := twoSidecars(t)
		p := begin(ctx, t, 0)
		late := p.order
		p.End(ctx, 1)
		a.gate.Apply(&late, time.Now())
		a.wantOpen(t, true, true)
	})
}

func TestNoSidecarHoldsTheMoverUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begin(WithSidecars(t.Context(), func(ctx context.Context, _ []byte) [][]byte {
			<-ctx.Done()
			return nil
		}), t, answerLimit)

		a, _, _ := twoSidecars(t)
		begin(WithSidecars(t.Context(), func(_ context.Context, question []byte) [][]byte {
			return [][]byte{a.answer(t, question), []byte(`{"paused": {"busy": true, "blocking": true}}`)}
		}), t, drainLimit)
		a.wantOpen(t, false, true)
	})
}

func TestTooManyVnodesStandForAll(t *testing.T) {
	var rows Rows
	for i := range len(rows.vnodes) + 1 {
		if rows.meet(vnodesOf([]uint16{moving})) {
			t.Fatalf("%d other vnodes meet the moving one", i)
		}
		rows.Add(staying + uint16(i))
	}
	if !rows.meet(vnodesOf([]uint16{moving})) {
		t.Error("a vnode has been forgotten")
	}
}
