package origin

import (
	"sync"
	"time"
)

// quietFor bounds how long a quietCheck is left out. The catalogs' stamp is read only while the SQL port needs it.
const quietFor = 30 * time.Second

// quietCheck spares a shard a costly look at its catalogs that has just found nothing to do. Only work that saves time
// may depend on one. It is safe for concurrent use.
type quietCheck struct {
	mu     sync.Mutex
	under  quietState
	passed time.Time
}

// quietState is what the sidecar last knew of the shard. The check is due again as soon as that changes.
type quietState struct {
	stamp string // see Fleet.CatalogStamp
	epoch uint64
}

func (q *quietCheck) due(state quietState, now time.Time) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.under != state || now.Sub(q.passed) >= quietFor
}

// pass notes a check that has found nothing. The state must be from before it.
func (q *quietCheck) pass(state quietState, now time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.under, q.passed = state, now
}

func (p *pool) quietState(epoch uint64) quietState {
	state := quietState{epoch: epoch}
	if stamp := p.lastStamp.Load(); stamp != nil {
		state.stamp = *stamp
	}
	return state
}
