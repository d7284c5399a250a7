package txn

import (
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
)

// This file keeps from other clients what code has set in a session, unknown to the sidecar. Such a session is reset
// for its next client anyway. For the same client it is reset only before it gives an answer that others may get:
//
//  1. A direct connection replaces a harmless function by one that sets the role.
//  2. A calls it. The schema is late, so nobody reads the session's settings.
//  3. A's next statement misses, and runs in that session.
//  4. Its result is stored under A's former role, and B gets it.

// mayCallUnseen reports whether the last located statement may call a function that its route's effects do not cover.
func (r *Router) mayCallUnseen(st *exec.Statement) bool {
	return r.route.Effects != st.Plan.Effects || r.route.HidesCalls || r.route.CallsIndirectly
}

// ranCode reports whether the transaction may have run code of a user, whatever the schema says that code does.
func (tx *Transaction) ranCode() bool {
	return tx.mayLeaveTraces || tx.effects.Has(bind.Opaque) || tx.effects.Has(bind.Writes) && !tx.committedPlainly
}

// mayMisreadLiterals reports whether a session has told of a change of literalSettings that the client has not taken
// over. Other clients would share the statements that it parses next.
func (tx *Transaction) mayMisreadLiterals() bool {
	return !tx.c.KnowsLiteralRules() && !tx.settings.read
}

// mayFillCache reports whether a session that the transaction takes now may compute a result that is stored.
func (tx *Transaction) mayFillCache() bool {
	return tx.c.batch.Missed || tx.explicit && tx.m.topology().CachesResults()
}

// hasUnread reports whether code may have changed the session's settings since they were last reset.
func (s *Session) hasUnread() bool { return s.unread }

// dropUnread has the next configure or sendReset remove such settings, unless the client keeps the session.
func (s *Session) dropUnread() {
	if s.unread && !s.kept {
		s.settings = unknownSettings
	}
}
