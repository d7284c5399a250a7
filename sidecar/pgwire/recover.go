package pgwire

import (
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/evloop"
	"ringside/internal/panics"
)

// This file confines a panic to the client that met it.

// panicReport is the last message of a client that a panic disconnects.
func panicReport(c *client) *pgconn.PgError {
	const text = "terminating connection because of an internal error in ringside: see the sidecar's log"
	if c.tx != nil && c.tx.explicit && !c.tx.committing {
		return refuse("XX000", "Connect again. The transaction is rolled back.", text)
	}
	return refuse(stateOutcomeUnknown, "Connect again. The last transaction may be committed.", text)
}

// recoverClient is deferred by serve. After a panic the state of the client's sessions is unknown, so it closes them:
// the shards roll back, and a resolver completes what is prepared.
func (w *worker) recoverClient() {
	recovered := recover()
	if recovered == nil {
		return
	}
	e, c := w.e, w.c
	if e.stopped {
		panic(unwind{})
	}
	p := panics.From(recovered)
	defer panics.Fatal()
	e.panics.Report(p)
	w.ending = c.tx != nil && c.tx.committing // so that disconnect cancels no COMMIT
	c.disconnect(panicReport(c))
	for _, be := range slices.Clone(c.backends) {
		be.end(p)
		w.release(be)
	}
	if c.tx != nil { // it may have committed DDL
		w.dropIDs()
		clear(e.descriptions)
		c.tx = nil
	}
	*w = worker{coroutine: w.coroutine, e: e}
	w.assign(c)
}

// onPanic takes the panics that reach the loop, which has closed the connection of h. If that is neither a client nor
// a session, any worker may have lost its wake-up, so all clients that have one are disconnected.
func (e *engine) onPanic(h evloop.Handler, recovered any) {
	e.panics.Report(panics.From(recovered))
	switch h := h.(type) {
	case *client:
	case *backend:
		if h.client != nil {
			h.client.disconnect(panicReport(h.client))
		}
	default:
		for _, c := range e.clients {
			if c.worker != nil {
				c.disconnect(panicReport(c))
			}
		}
	}
}
