package mover

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"ringside/shard"
)

// turn lets one part at a time do something, so that the others can be prepared or tidied up meanwhile.
type turn struct {
	token  chan struct{}
	holder atomic.Pointer[part]
}

func newTurn() *turn {
	t := &turn{token: make(chan struct{}, 1)}
	t.token <- struct{}{}
	return t
}

// take waits for the turn for a moment; a part that has it keeps it.
func (t *turn) take(ctx context.Context, p *part) bool {
	if t.holder.Load() == p {
		return true
	}
	timer := time.NewTimer(glance)
	defer timer.Stop()
	select {
	case <-t.token:
		t.holder.Store(p)
		p.holdUp("")
		return true
	case <-timer.C:
	case <-ctx.Done():
	}
	if ahead := t.holder.Load(); ahead != nil {
		p.holdUp(fmt.Sprintf("part %d of move %d"+goesFirst, ahead.spec.ID, ahead.spec.Move))
	}
	return false
}

// leave gives the turn to another part, if this one has it.
func (t *turn) leave(p *part) {
	if t.holder.CompareAndSwap(p, nil) {
		t.token <- struct{}{}
	}
}

// takeTurn reports whether the part may make a step now. Parts are copied and cut over one after another. A move with
// a rate copies its next part during a cut-over, or it could not keep that rate.
func (p *part) takeTurn(ctx context.Context, step shard.MoveStep) bool {
	switch {
	case step >= shard.MoveCancel:
		p.leaveTurns()
		return true
	case step < shard.MoveExpect || step > shard.MoveCommit:
		return true
	case p.throttle.pace == nil:
		return p.turn.take(ctx, p)
	case step < shard.MoveCapture:
		return true
	case step <= shard.MoveCopied:
		return p.throttle.pace.copier.take(ctx, p)
	}
	p.throttle.pace.copier.leave(p)
	return p.turn.take(ctx, p)
}

func (p *part) leaveTurns() {
	p.turn.leave(p)
	if p.throttle.pace != nil {
		p.throttle.pace.copier.leave(p)
	}
}
