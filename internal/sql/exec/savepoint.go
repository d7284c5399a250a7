package exec

import (
	"slices"

	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
)

var (
	rollbackStatement  = wire.Own("rollback to ringside_scatter")
	savepointStatement = wire.Own("savepoint ringside_scatter")
	releaseStatement   = wire.Own("release ringside_scatter")
)

// savepoint is the point in some sessions from which a statement can be repeated. A release or a rollback uses it up.
type savepoint struct {
	sessions []Session
	made     []func() bool // for each session
}

// save sends the savepoint, and does not wait.
func save(sessions []Session) *savepoint {
	p := &savepoint{}
	p.extend(sessions)
	return p
}

// extend sends the savepoint to those of the sessions that lack it.
func (p *savepoint) extend(sessions []Session) {
	for _, s := range sessions {
		if !slices.Contains(p.sessions, s) {
			p.sessions = append(p.sessions, s)
			p.made = append(p.made, s.Save(savepointStatement))
		}
	}
}

// split takes one of its sessions from the savepoint, and returns the savepoint of that session.
func (p *savepoint) split(s Session) *savepoint {
	i := slices.Index(p.sessions, s)
	own := &savepoint{sessions: []Session{s}, made: []func() bool{p.made[i]}}
	p.sessions = slices.Delete(p.sessions, i, i+1)
	p.made = slices.Delete(p.made, i, i+1)
	return own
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
