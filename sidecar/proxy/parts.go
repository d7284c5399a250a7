package proxy

import (
	"ringside/resp"
	"ringside/ring"
)

// initParts gives a new worker its parts. A part keeps the state of one feature, and uses its worker for routes,
// connections and requests.
func (w *worker) initParts() {
	w.roster = roster{worker: w, clients: map[int64]*client{}}
	w.openings = openings{worker: w, waiting: map[*client]*opening{}}
	w.change = ringChange{worker: w, callingOff: map[*client]bool{}}
	w.wholes.worker = w
	for db := range w.wholes.routes {
		w.wholes.routes[db].server = ring.None
	}
	w.multi.worker, w.sweeper.worker, w.missing.worker, w.near.worker = w, w, w, w
	w.pause.worker, w.slowlog.worker, w.stats.meter.worker = w, w, w
	w.hub, w.surveyor = newHub(w), newSurveyor(w)
	w.tracker.init(w)
}

// partHandler is a handler that is a method of a part. The functions below make it one of the command table, which all
// workers share.
type partHandler[T any] func(part *T, cl *client, c *command, cmd resp.Command) bool

func ofHub(run partHandler[hub]) handler {
	return func(w *worker, cl *client, c *command, cmd resp.Command) bool { return run(w.hub, cl, c, cmd) }
}

func ofMulti(run partHandler[transactor]) handler {
	return func(w *worker, cl *client, c *command, cmd resp.Command) bool { return run(&w.multi, cl, c, cmd) }
}

func ofPause(run partHandler[pause]) handler {
	return func(w *worker, cl *client, c *command, cmd resp.Command) bool { return run(&w.pause, cl, c, cmd) }
}

func ofRoster(run partHandler[roster]) handler {
	return func(w *worker, cl *client, c *command, cmd resp.Command) bool { return run(&w.roster, cl, c, cmd) }
}

func ofSlowlog(run partHandler[slowlog]) handler {
	return func(w *worker, cl *client, c *command, cmd resp.Command) bool { return run(&w.slowlog, cl, c, cmd) }
}

func ofSurveyor(run partHandler[surveyor]) handler {
	return func(w *worker, cl *client, c *command, cmd resp.Command) bool { return run(w.surveyor, cl, c, cmd) }
}

func ofSweeper(run partHandler[sweeper]) handler {
	return func(w *worker, cl *client, c *command, cmd resp.Command) bool { return run(&w.sweeper, cl, c, cmd) }
}

func ofTracker(run partHandler[tracker]) handler {
	return func(w *worker, cl *client, c *command, cmd resp.Command) bool { return run(&w.tracker, cl, c, cmd) }
}

func ofWholes(run partHandler[wholeDatabases]) handler {
	return func(w *worker, cl *client, c *command, cmd resp.Command) bool { return run(&w.wholes, cl, c, cmd) }
}
