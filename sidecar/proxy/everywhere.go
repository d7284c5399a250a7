package proxy

import (
	"slices"

	"ringside/resp"
)

// everywhere is a request that sends one command to several servers and makes one reply of theirs. It is an error if any of them could
// not be asked.
type everywhere struct {
	r       *request
	frames  [][]byte
	waiting int
	partFailure
	done func(w *worker, r *request, frames [][]byte)
}

// everywhere begins such a request. done must complete it; it is not called when a server could not be asked.
func (w *worker) everywhere(cl *client, c *command, servers []*upstream, args [][]byte, done func(w *worker, r *request, frames [][]byte)) {
	e := &everywhere{r: w.begin(cl, c, nil), done: done}
	e.send(w, servers, args)
}

// send sends the command and makes e the task of its request.
func (e *everywhere) send(w *worker, servers []*upstream, args [][]byte) {
	e.r.task = e
	e.frames = make([][]byte, len(servers))
	e.waiting = 1
	for i, u := range servers {
		if err := u.room(); err != nil {
			e.fail(err)
			continue
		}
		e.waiting++
		u.sendCommand(e.r, int32(i), args...)
	}
	e.came(w)
}

func (e *everywhere) replied(w *worker, _ *upstream, part int32, frame []byte) {
	if frame[0] == '-' {
		w.stats.passedErrors++
	}
	e.frames[part] = append([]byte(nil), frame...)
	e.came(w)
}

func (e *everywhere) refused(w *worker, _ int32, err error) {
	e.fail(err)
	e.came(w)
}

func (e *everywhere) came(w *worker) {
	if e.waiting--; e.waiting > 0 {
		return
	}
	if e.err != nil {
		w.fail(e.r, e.err)
		return
	}
	e.done(w, e.r, e.frames)
}

// owners returns the connections to all servers that own something, or still hold plain keys of others.
func (w *worker) owners(proto int) ([]*upstream, error) {
	t := w.routes.topology
	if t == nil {
		return nil, errNoTopology
	}
	var all []*upstream
	for _, i := range w.routes.owners {
		all = append(all, w.routes.upstreams[i][proto-2])
	}
	if all == nil {
		return nil, errNoCacheServer
	}
	return all, nil
}

// serving returns a client's connections to all servers that have keys of any database.
func (w *worker) serving(cl *client) ([]*upstream, error) {
	return w.upstreamsOf(cl, func(i int) bool { return slices.Contains(w.routes.serving, uint16(i)) })
}

// reachable adds to serving the servers that have been in use until lately: what is to be gone must be gone there too
// when they come to own something again. One that was given up is emptied before it owns anything.
func (w *worker) reachable(cl *client) ([]*upstream, error) {
	return w.upstreamsOf(cl, func(i int) bool {
		return w.routes.topology.Caches[i].Reachable() || slices.Contains(w.routes.serving, uint16(i))
	})
}

// upstreamsOf returns a connection to each chosen server. To the server of the client's whole database it is the one
// that carries the client's other commands, so that they keep their order.
func (w *worker) upstreamsOf(cl *client, chosen func(server int) bool) ([]*upstream, error) {
	own, _ := w.wholes.route(cl.db)
	var all []*upstream
	for i := range w.routes.upstreams {
		switch {
		case !chosen(i):
		case i == int(own.server):
			all = append(all, w.shared(own, cl.proto))
		default:
			all = append(all, w.routes.upstreams[i][cl.proto-2])
		}
	}
	if all == nil {
		return nil, w.noOwner()
	}
	return all, nil
}

// onOwners and onReachable run a command about many servers once the connections to those are ready.
func onOwners(run handler) handler {
	return whenOpen(func(w *worker, cl *client) ([]*upstream, error) { return w.owners(cl.proto) }, run)
}
func onReachable(run handler) handler { return whenOpen((*worker).reachable, run) }

// A broadcaster sends a command to servers whose connections are ready.
type broadcaster func(w *worker, cl *client, c *command, cmd resp.Command, servers []*upstream)

func toServing(send broadcaster) handler   { return toServers((*worker).serving, send) }
func toReachable(send broadcaster) handler { return toServers((*worker).reachable, send) }

// toServers refuses the command if there are no servers to choose.
func toServers(choose func(*worker, *client) ([]*upstream, error), send broadcaster) handler {
	return whenOpen(choose, func(w *worker, cl *client, c *command, cmd resp.Command) bool {
		servers, err := choose(w, cl)
		if err != nil {
			cl.refuse(w, err)
			return true
		}
		send(w, cl, c, cmd, servers)
		return true
	})
}

// anyOne passes a command on to one server, where all must give the same answer.
func (w *worker) anyOne(cl *client, c *command, cmd resp.Command) bool {
	all, err := w.owners(cl.proto)
	if to, whole := w.wholes.route(cl.db); whole {
		all = slices.Insert(all, 0, w.shared(to, cl.proto))
	}
	for _, u := range all {
		if err = u.room(); err == nil {
			w.teachFunctions(u)
			w.pass(cl, c, cmd, u)
			return true
		}
	}
	cl.refuse(w, err)
	return true
}

// firstError returns the first error among the replies, or the first reply when there is none.
func firstError(frames [][]byte) []byte {
	for _, f := range frames {
		if resp.IsError(f) {
			return f
		}
	}
	return frames[0]
}

// anySuccess returns the first reply that is no error, or the first one when there is none.
func anySuccess(frames [][]byte) []byte {
	for _, f := range frames {
		if !resp.IsError(f) {
			return f
		}
	}
	return frames[0]
}
