package proxy

import (
	"context"
	"errors"
	"fmt"

	"ringside/resp"
	"ringside/sidecar/topology"
)

// A database gets its server at its first use, by a change of the topology. The command that needs it stays in its
// client's input meanwhile, as one does that waits for a handshake (await.go).

// awaitPlacement has a client's next command wait until a database has a server. An error says that it cannot.
func (wd *wholeDatabases) awaitPlacement(cl *client, db int) error {
	w := wd.worker
	t, place := w.routes.topology, w.server.deps.PlaceDatabase
	switch {
	case t == nil:
		return errNoTopology
	case t.Format() == topology.Format1:
		return errDatabaseFormat
	case place == nil:
		return errNoCacheServer
	}
	o := w.openings.waiting[cl]
	if o == nil || o.placing != db {
		o = &opening{since: w.now, placing: db}
		w.openings.waiting[cl] = o
	}
	if w.now-o.since >= int64(w.waits.place) {
		return unplaced(db, errors.New("it has got no cache server in time"))
	}
	if wd.placing.has(db) {
		return nil
	}
	wd.placing = wd.placing.with(db)
	ctx, cancel := context.WithTimeout(w.server.ctx, w.waits.place)
	w.server.goroutines.Go(func() {
		defer cancel()
		var err error
		if p := w.server.panics.Run(func() { err = place(ctx, db) }); p != nil {
			err = p
		}
		w.loop.Submit(func() { wd.placed(db, err) })
	})
	return nil
}

// placed wakes the clients that wait for a database's server. err says why it has got none.
func (wd *wholeDatabases) placed(db int, err error) {
	w := wd.worker
	w.turn()
	wd.placing &^= databaseSet(0).with(db)
	_, hasServer := wd.route(db) // another sidecar may have succeeded
	for cl, o := range w.openings.waiting {
		if o.placing != db {
			continue
		}
		if err != nil && !hasServer {
			o.err = unplaced(db, err)
		}
		w.openings.wake(cl)
	}
}

// endPlacementWait forgets that a client has waited for a database's server, so that the handshake has its full time.
func (wd *wholeDatabases) endPlacementWait(cl *client) {
	w := wd.worker
	if o := w.openings.waiting[cl]; o != nil && o.placing != 0 {
		delete(w.openings.waiting, cl)
	}
}

// unplaced is the reply to a command whose database has got no server. A refusal needs an operator, so its first word
// does not ask the client to try again.
func unplaced(db int, err error) error {
	if refusal, ok := errors.AsType[*topology.Refusal](err); ok {
		return resp.Refusal("ERR " + refusal.Reason)
	}
	return resp.Refusal(fmt.Sprintf("TRYAGAIN nothing has run in database %d: %v", db, err))
}
