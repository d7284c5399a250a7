package rest

import (
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/topology"
)

const undefinedTable = "42P01"

// Attempt is the situation of a statement that needs the fence.
type Attempt struct {
	Topology *topology.Topology
	// InBlock says that the session has had a BEGIN. Otherwise a Sync may end its transaction after any statement.
	InBlock bool
	// MayFail says that the batch would be repeated after a conflict.
	MayFail bool
}

// Branch is the fence of one transaction in one session. The zero value has not tried to take it.
type Branch struct {
	fence  *Fence          // that was asked for last
	answer *backend.Answer // of ringside.hold_rest, until it has been read
	held   bool
	over   bool // it will not be asked for again
}

// Covers precedes a statement, and takes the fence if it is the branch's first. It reports whether the statement can
// rely on the shard to own all that the topology gives it.
func (b *Branch) Covers(shards *Shards, be *backend.Backend, a Attempt) bool {
	if b.over {
		return b.Holds(shards, be) && b.fence.name == shards.beliefOf(a.Topology, be.Shard()).fence.name
	}
	fence := shards.Fence(a.Topology, be.Shard())
	switch {
	case fence != nil && a.MayFail:
		be.Revalidate(fence.describe)
		b.fence, b.held, b.over = fence, a.InBlock, a.InBlock
		return true
	case fence != nil && a.InBlock:
		b.fence, b.answer = fence, be.Ask(holdStatement, []byte(fence.name))
	}
	b.over = true
	return false
}

// Holds reports whether the branch has the fence until its end.
func (b *Branch) Holds(shards *Shards, be *backend.Backend) bool {
	if b.answer != nil && b.answer.Done {
		b.held = wire.IsTrue(b.answer.Rows[0][0])
		b.answer = nil
		if !b.held {
			shards.ended(be.Shard(), b.fence)
		}
	}
	return b.held
}

// Decline says that the branch relies on keys, and takes no fence unless it has one.
func (b *Branch) Decline() { b.over = true }

// NoteUndone follows a rollback to a savepoint, which may have released the lock.
func (b *Branch) NoteUndone() { b.held, b.answer, b.over = false, nil, true }

// NoteError reports whether an error says that the rest has ended. The message has the name in every language.
func (b *Branch) NoteError(shards *Shards, be *backend.Backend, pg *pgconn.PgError) bool {
	if b.fence == nil || pg.Code != undefinedTable || !strings.Contains(pg.Message, "ringside.rests_") {
		return false
	}
	shards.ended(be.Shard(), b.fence)
	b.NoteUndone()
	return true
}
