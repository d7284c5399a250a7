package txn

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"ringside/internal/evloop"
	"ringside/sidecar/pgwire/internal/sqlpool"
)

// slowestHeartbeat is well below the idle limit that origin.FenceBranchSQL sets.
const slowestHeartbeat = time.Second

// heartbeat keeps the servers from ending the branches of a commit while they wait for another shard. So their idle
// limit strikes only if the sidecar has stopped. Within a transaction block, Sync does nothing but restart that timer.
type heartbeat struct {
	sessions []*Session
	writers  []*Session // excluded from sessions
	every    time.Duration
	timer    *evloop.Timer
}

// startHeartbeat takes ownership of the slice. The caller must stop the heartbeat before it releases a session.
func startHeartbeat(m *Manager, sessions []*Session) *heartbeat {
	h := &heartbeat{sessions: sessions, every: min(cmp.Or(m.cfg.WriteTimeout/3, slowestHeartbeat), slowestHeartbeat)}
	for _, s := range sessions {
		s.committing = true
	}
	h.timer = m.deps.Runner.AfterFunc(h.every, h.beat)
	return h
}

func (h *heartbeat) beat() {
	stranded := h.stranded()
	for _, s := range h.sessions {
		switch {
		case s.isIdle() || !s.Quiet():
		case stranded:
			s.Close()
		default:
			s.Sync()
		}
	}
	h.timer.Reset(h.every)
}

// stranded reports whether all writers have ended, one of them on a silent shard. The row service may go on trying to
// reach that shard, and the branches that have only read must not keep their locks for so long.
func (h *heartbeat) stranded() bool {
	return slices.ContainsFunc(h.writers, (*Session).isSilent) &&
		!slices.ContainsFunc(h.writers, func(s *Session) bool { return !s.isIdle() })
}

// isSilent reports whether the session was given up because its shard does not answer.
func (s *Session) isSilent() bool { return errors.Is(s.Lost(), sqlpool.ErrSilent) }

// exclude is for a branch whose rows are about to be poisoned. Its idle limit must run, or it could commit after the
// poison has expired.
func (h *heartbeat) exclude(s *Session) {
	h.sessions = slices.DeleteFunc(h.sessions, func(other *Session) bool { return other == s })
	h.writers = append(h.writers, s)
}

func (h *heartbeat) stop() { h.timer.Stop() }
