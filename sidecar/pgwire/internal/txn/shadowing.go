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

// noteParse sets st.NotBefore to now, so that sessions parse the client's newly prepared statement again instead of
// reusing an older prepared one, whose names may since have come to mean other objects. It does nothing on a cluster
// with several shards. There all sidecars read the system catalogs before DDL is acknowledged, and parsing again would
// cost a round trip to each further shard.
func (m *Manager) noteParse(st *exec.Statement) {
	if len(m.topology().Shards) == 1 {
		st.NotBefore = time.Now() // The event loop's clock does not advance during one of its turns.
	}
}

// noteRun raises st.NotBefore to the last time that a new database object hid one of the same name in the search path.
// A session that prepared st before then parses it again. Its old plan might read another table than the one by which
// the shard was chosen and the result is cached. Call it before running st.
func (m *Manager) noteRun(st *exec.Statement) {
	if at := m.Schemas.ShadowedAt(); at.After(st.NotBefore) {
		st.NotBefore = at
	}
}

// renewShadowed has the pooled sessions replaced with new connections if, since the last such replacement, a new
// database object has hidden one of the same name in the search path. Otherwise the plans that functions and triggers
// have cached in those sessions would go on using the hidden object.
func (m *Manager) renewShadowed() {
	if at := m.Schemas.ShadowedAt(); at.After(m.renewedAt) {
		m.renewedAt = at
		m.RenewSessions()
	}
}
