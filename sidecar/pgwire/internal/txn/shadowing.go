package txn

import (
	"time"

	"ringside/internal/sql/exec"
)

// A session keeps a plan when a new object shadows one that the plan uses. On a server only the client that prepared
// the statement sees that. Here the plan would reach other clients, routes and cached results:
//
//  1. A prepares a query of public.t in a session.
//  2. A migration creates app.t, which is earlier in the search path.
//  3. A runs its statement, and stores the rows of public.t as the result of a query of app.t.
//  4. B prepares the same query. It gets that result, or the session with A's plan.

// noteParse keeps a new statement from all older plans. That is needless on several shards, where all sidecars read the
// catalogs before DDL is acknowledged, and would cost a round trip to each shard but the one that has parsed it.
func (m *Manager) noteParse(st *exec.Statement) {
	if len(m.topology().Shards) == 1 {
		st.NotBefore = time.Now() // the loop's clock stands still during a turn
	}
}

// noteRun keeps a statement from the plans that may be older than its route and the key of its result.
func (m *Manager) noteRun(st *exec.Statement) {
	if at := m.Schemas.ShadowedAt(); at.After(st.NotBefore) {
		st.NotBefore = at
	}
}

// renewShadowed has the pooled sessions replaced, since functions and triggers keep plans in them too.
func (m *Manager) renewShadowed() {
	if at := m.Schemas.ShadowedAt(); at.After(m.renewedAt) {
		m.renewedAt = at
		m.RenewSessions()
	}
}
