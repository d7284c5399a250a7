package rows

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"ringside/internal/unique"
	"ringside/internal/wait"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
)

const (
	// probedFor is how long writes of one kind expect to need a probe after one has. Until then a write is sent with
	// its COMMIT, and the shard fails it if it needs one.
	probedFor = time.Minute
	// earlierQueueLimit is how long a probe waits for a session of an earlier shard, whose writers may be waiting for
	// the one that its own writer holds.
	earlierQueueLimit = 100 * time.Millisecond
)

// Unique returns Config.Unique, which the SQL port shares.
func (s *Service) Unique() *unique.Cluster { return s.cfg.Unique }

// probedWrites remembers when the writes of each kind last needed a probe. It is safe for concurrent use.
type probedWrites struct {
	mu sync.RWMutex
	at map[writeKind]time.Time
}

type writeKind struct {
	keyspace string
	op       keyspace.OpKind
}

func (p *probedWrites) expects(kind writeKind) bool {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return time.Since(p.at[kind]) < probedFor
}

func (p *probedWrites) note(kind writeKind) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.at == nil {
		p.at = map[writeKind]time.Time{}
	}
	p.at[kind] = time.Now()
}

// uniqueWrite is what a write does to keep values unique on all shards. Package unique has the protocol.
type uniqueWrite struct {
	service  *Service
	kind     writeKind
	deadline time.Time // of all waits for other writers; zero before the first

	// Of the present attempt.
	scope   *unique.Scope
	shard   string
	sent    origin.UniqueWatch
	probing *probing // nil: the shard fails the write if it needs a probe
}

// probing is the check of one attempt. It implements unique.Caller.
type probing struct {
	*uniqueWrite
	unique.Check
	take unique.Call
	ctx  context.Context
	tx   *origin.Tx // nil once it has ended
}

// watch begins an attempt. It returns nil if no constraint can cross shards.
func (u *uniqueWrite) watch(w *write, loc location) *origin.UniqueWatch {
	u.service, u.kind = w.Service, writeKind{w.op.Key.Keyspace.Name, w.op.Kind}
	if u.scope, u.shard, u.probing = w.cfg.Unique.Scope(loc.current), loc.shard, nil; u.scope == nil {
		return nil
	}
	u.sent = origin.UniqueWatch{Scope: u.scope.Refuse(), Epoch: loc.current.Epoch}
	if !u.scope.Alone() && w.probed.expects(u.kind) {
		p := &probing{uniqueWrite: u}
		p.Check = unique.Check{Scope: u.scope, Caller: p, Final: true}
		p.take = p.Take(u.shard)
		u.probing, u.sent.Scope, u.sent.Take = p, u.scope.Watch(nil, nil), &p.take.UniqueCall
	}
	return &u.sent
}

// check follows the statement. After an error the caller rolls back, and calls next.
func (u *uniqueWrite) check(ctx context.Context, tx *origin.Tx) error {
	p := u.probing
	if p == nil {
		return nil
	}
	p.ctx, p.tx = ctx, tx
	err := p.Run([]unique.Call{p.take}, [][]byte{tx.Taken()})
	if p.tx = nil; p.Probed {
		u.service.probed.note(u.kind)
	}
	if err == nil && p.Probed && tx.Late() {
		return errOtherWriter
	}
	return err
}

// errOtherWriter ends a write that has waited too long for others.
var errOtherWriter = fmt.Errorf("another transaction is writing the same value: %w", shard.ErrLocked)

// errHoldsSession means that a probe got no session while its writer held another.
var errHoldsSession = errors.New("writers on two shards wait for each other's sessions")

// next takes the result of an attempt. It reports whether to make another at once, or else restates the result.
func (u *uniqueWrite) next(ctx context.Context, err error) (bool, error) {
	if yield, ok := errors.AsType[*unique.Yield](err); ok {
		if err = yield.Await(); err == nil {
			return true, nil
		}
	}
	violation, _ := errors.AsType[*unique.Violation](err)
	moved, _ := errors.AsType[*unique.MovedError](err)
	refusal, _ := errors.AsType[*origin.UniqueRefusal](err)
	switch unwatched := errors.Is(err, origin.ErrUnwatched); {
	case unwatched && u.scope.Alone():
		return false, fmt.Errorf("rows have begun to leave the home shard: %w", shard.ErrNotOwner)
	case unwatched:
		u.service.probed.note(u.kind)
		return ctx.Err() == nil, ctx.Err()
	case errors.Is(err, errHoldsSession):
		err = u.probing.Sleep(time.Millisecond)
		return err == nil, err
	case moved != nil:
		return false, fmt.Errorf("%v: %w", moved, shard.ErrNotOwner)
	case refusal != nil:
		return false, &shard.BadRowError{Reason: refusal.Error()}
	case violation != nil:
		bad := &shard.BadRowError{Reason: violation.Error()}
		if len(violation.Columns) == 1 {
			bad.Column = violation.Columns[0]
		}
		return false, bad
	}
	return false, err
}

func (p *probing) Call(calls []unique.Call) ([][]byte, error) {
	// The writer's own shard is asked in its transaction, since the pool may have no second session there. That comes
	// last, so that two writers which raise marks do not wait for each other's locks.
	if i := slices.IndexFunc(calls, func(c unique.Call) bool { return c.Shard == p.shard }); i >= 0 && p.tx != nil {
		others, err := p.Call(slices.Delete(slices.Clone(calls), i, i+1))
		if err != nil {
			return nil, err
		}
		if p.tx.Late() {
			return nil, errOtherWriter
		}
		own, err := p.tx.CallUnique(calls[i].UniqueCall)
		if err != nil {
			return nil, err
		}
		return slices.Insert(others, i, own), nil
	}
	holds := func(c unique.Call) bool { return p.tx != nil && c.Shard < p.shard }
	answers, errs := p.service.cfg.Unique.CallAside(p.ctx, calls, func(c unique.Call) time.Duration {
		if holds(c) {
			return earlierQueueLimit
		}
		return p.service.Fleet.LockTimeout()
	})
	for i, err := range errs {
		switch {
		case errors.Is(err, shard.ErrOverloaded) && holds(calls[i]):
			return nil, errHoldsSession
		case err != nil:
			return nil, err
		}
	}
	return answers, nil
}

// Sleep ends the waits for other writers as the wait for a lock ends.
func (p *probing) Sleep(d time.Duration) error {
	if p.deadline.IsZero() {
		p.deadline = time.Now().Add(p.service.Fleet.LockTimeout())
	}
	if time.Now().After(p.deadline) || p.tx != nil && p.tx.Late() {
		return errOtherWriter
	}
	return wait.Sleep(p.ctx, d)
}
