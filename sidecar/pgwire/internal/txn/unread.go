package txn

import (
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
)

// This file protects other clients from settings that server-side code has changed without the sidecar's knowledge.
// A session that has run such code is reset for its next client anyway. For the same client it is reset only before
// it gives an answer that other clients may get. Without that reset:
//
//  1. A direct connection replaces a harmless function by one that sets the role.
//  2. A calls it. The sidecar's schema is outdated, so the sidecar does not read the session's settings.
//  3. A's next statement misses the result cache, and runs in that session.
//  4. Its result is stored under A's former role, and B gets it.

// mayCallUnseen reports whether st, the statement routed last, may call a function whose effects, such as a changed
// setting, the sidecar does not fully know. That includes a function that the sidecar's copy of the system catalogs
// shows as harmless, since it may have been replaced.
func (r *Router) mayCallUnseen(st *exec.Statement) bool {
	return r.route.Effects != st.Plan.Effects || r.route.HidesCalls || r.route.CallsIndirectly
}

// ranCode reports whether the transaction may have run a user's function or trigger, whatever the schema says that code
// does.
func (tx *Transaction) ranCode() bool {
	return tx.mayLeaveTraces || tx.effects.Has(bind.Opaque) || tx.effects.Has(bind.Writes) && !tx.committedByFastPath
}

// mayMisreadLiterals reports whether the transaction has changed a setting that decides how literals are read, and the
// sidecar has not read the settings back. Its sessions then need a reset, since other clients would share the
// statements that they parse next.
func (tx *Transaction) mayMisreadLiterals() bool {
	return !tx.c.KnowsLiteralRules() && !tx.settings.read
}

// mayFillCache reports whether a session that the transaction takes at this point may compute a result that is stored
// in the result cache.
func (tx *Transaction) mayFillCache() bool {
	return tx.c.batch.MissedCache || tx.explicit && tx.m.topology().CachesResults()
}

// hasUnread reports whether a user's code may have changed the session's settings since they were last reset.
func (s *Session) hasUnread() bool { return s.unread }

// dropUnread forces a reset before the session's next use if a user's code may have changed its settings unnoticed. It
// does nothing to a session that the client keeps.
func (s *Session) dropUnread() {
	if s.unread && !s.kept {
		s.settings = unknownSettings
	}
}
