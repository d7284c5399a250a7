package exec

import (
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
)

var (
	savepointStatement = wire.Own("savepoint ringside_scatter")
	releaseStatement   = wire.Own("release ringside_scatter")
)

// savepoint is the point in some sessions from which a statement can be repeated. It is used up by any of its methods.
type savepoint struct {
	sessions []Session
	made     []func() bool // for each session
}

// save sends the savepoint, and does not wait.
func save(sessions []Session) *savepoint {
	p := &savepoint{sessions: sessions}
	for _, s := range sessions {
		p.made = append(p.made, s.Save(savepointStatement))
	}
	return p
}

func (p *savepoint) release() {
	for _, s := range p.sessions {
		s.Post(releaseStatement, wire.NoArguments)
	}
}

// releaseLater costs nothing if the transaction ends next.
func (p *savepoint) releaseLater() {
	for _, s := range p.sessions {
		s.PostLater(releaseStatement)
	}
}

// rollBack needs settled sessions. One that has failed before the savepoint may still have that of an earlier statement
// under the same name, so only the whole transaction can be repeated then.
func (p *savepoint) rollBack(tx Sessions) error {
	for i, s := range p.sessions {
		if !p.made[i]() {
			return sqlerr.Conflict(s.Shard(), "the statement is to be repeated, and has failed before its savepoint")
		}
	}
	for _, s := range p.sessions {
		s.SendQuery("rollback to ringside_scatter; release ringside_scatter")
	}
	return tx.Settle(p.sessions...)
}
