package origin

import (
	"context"

	"ringside/internal/pgpool"
	"ringside/shard"
	"ringside/shard/keyspace"
)

// Pass is the admission permit of one write to a shard. It is for one goroutine.
type Pass struct {
	pool   *pool
	permit pgpool.Permit
	turn   *rowQueue // nil unless AdmitRow has made it
	tx     *Tx       // nil before Begin

	watch     *UniqueWatch // see WatchUnique
	lockedOut bool         // the write has waited for a lock in vain
}

// Admit waits until a write may use a session of the named shard, so that a write that is shed has cost no other work.
// The caller must call Leave when it is done. The errors are shard.ErrOverloaded, *shard.DownError and that of ctx.
func (f *Fleet) Admit(ctx context.Context, name string) (*Pass, error) {
	p, err := f.pool(name)
	if err != nil {
		return nil, err
	}
	permit, err := p.sessions.Admit(ctx, pgpool.Request)
	if err != nil {
		return nil, err
	}
	return &Pass{pool: p, permit: permit}, nil
}

// AdmitRow is Admit for a write of row k. It first waits behind the other writes of that row in this sidecar, of which
// only a few may hold sessions. If those make no progress for LockTimeout, the error is shard.ErrLocked.
func (f *Fleet) AdmitRow(ctx context.Context, name string, k *keyspace.Key) (*Pass, error) {
	p, err := f.pool(name)
	if err != nil {
		return nil, err
	}
	turn, err := p.awaitTurn(ctx, k.Text)
	if err != nil {
		return nil, err
	}
	permit, err := p.sessions.Admit(ctx, pgpool.Request)
	if err != nil {
		p.endTurn(turn, false)
		return nil, err
	}
	return &Pass{pool: p, permit: permit, turn: turn}, nil
}

// Leave returns the permit if it was not used, and lets the next write of the row go on. It may be called repeatedly.
func (s *Pass) Leave() {
	s.permit.Release()
	if s.turn != nil {
		s.pool.endTurn(s.turn, s.lockedOut)
		s.turn = nil
	}
}

// Close is Leave that also closes the session of a Tx which has not ended. Deferred, it frees the row's lock and the
// session after a panic.
func (s *Pass) Close() {
	if s.tx != nil && s.tx.session.Session != nil {
		s.tx.session.Discard()
	}
	s.Leave()
}

// Write is AdmitRow followed by Pass.Write.
func (f *Fleet) Write(ctx context.Context, name string, v shard.View, op keyspace.Op,
	beforeCommit func() (remember bool, err error)) (keyspace.Outcome, error) {
	pass, err := f.AdmitRow(ctx, name, &op.Key)
	if err != nil {
		return keyspace.Outcome{}, err
	}
	defer pass.Leave()
	return pass.Write(ctx, v, op, beforeCommit)
}

// Write calls Begin, then beforeCommit, and ends the Tx by its result: Rollback after an error, CommitWithOutbox if
// remember is set, and otherwise Commit. beforeCommit may be nil, and is called at most once.
func (s *Pass) Write(ctx context.Context, v shard.View, op keyspace.Op,
	beforeCommit func() (remember bool, err error)) (keyspace.Outcome, error) {
	tx, err := s.Begin(ctx, v, op)
	if err != nil {
		return keyspace.Outcome{}, err
	}
	if beforeCommit == nil {
		return tx.Commit()
	}
	defer tx.abort() // in case beforeCommit panics
	switch remember, err := beforeCommit(); {
	case err != nil:
		return keyspace.Outcome{}, tx.Rollback(err)
	case remember:
		return tx.CommitWithOutbox()
	}
	return tx.Commit()
}
