package txn

import (
	"time"

	"ringside/internal/sql/exec"
)

// A session keeps a plan when a new object shadows one that the plan uses. On a single server, only the client that
// prepared the statement notices that. With pooled sessions, the old plan would reach other clients, and would disagree
// with routes and cached results:
//
//  1. A prepares a query of public.t in a session.
//  2. A migration creates app.t, which is earlier in the search path.
//  3. A runs its statement, and stores the rows of public.t as the result of a query of app.t.
//  4. B prepares the same query. It gets that result, or the session with A's plan.

// noteParse marks a newly parsed statement so that it uses no plan that a session has made earlier. That is needless on
// several shards, where all sidecars read the system catalogs before DDL is acknowledged. There it would also cost a
// round trip to each shard but the one that has parsed the statement.
func (m *Manager) noteParse(st *exec.Statement) {
	if len(m.topology().Shards) == 1 {
		st.NotBefore = time.Now() // The event loop's clock does not advance during one of its turns.
	}
}

// noteRun marks a statement that is about to run so that it uses no plan from before the last time that a new object
// shadowed an old one. Such a plan may disagree with the shard chosen for the statement, and with the key of its
// result.
func (m *Manager) noteRun(st *exec.Statement) {
	if at := m.Schemas.ShadowedAt(); at.After(st.NotBefore) {
		st.NotBefore = at
	}
}

// renewShadowed has the pooled sessions replaced if a new object has hidden an old one of the same name in the search
// path since they were last replaced. Functions and triggers keep plans in the sessions too.
func (m *Manager) renewShadowed() {
	if at := m.Schemas.ShadowedAt(); at.After(m.renewedAt) {
		m.renewedAt = at
		m.RenewSessions()
	}
}
