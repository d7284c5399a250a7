package proxy

import "ringside/resp"

// passWhole sends a command to the server of the client's database, which is whole and has one.
func (w *worker) passWhole(cl *client, c *command, cmd resp.Command) bool {
	to, _ := w.wholes.route(cl.db)
	return w.forward(cl, c, cmd, to)
}

// inWhole is the handler of a command without keys that runs in one way for a client of a spread database, and in
// another for a client of a whole one.
func inWhole(spread, whole handler) handler {
	return func(w *worker, cl *client, c *command, cmd resp.Command) bool {
		if _, is := w.wholes.route(cl.db); is {
			return whole(w, cl, c, cmd)
		}
		return spread(w, cl, c, cmd)
	}
}

// scriptLoad is SCRIPT LOAD in a whole database. Its server answers, so that the client depends on no other. The
// others get the script too, for clients of other sidecars and databases.
func (wd *wholeDatabases) scriptLoad(cl *client, c *command, cmd resp.Command) bool {
	w := wd.worker
	to, _ := wd.route(cl.db)
	if !w.forward(cl, c, cmd, to) {
		return false
	}
	for _, i := range w.routes.serving {
		if u := w.routes.upstreams[i][cl.proto-2]; i != to.server && u.room() == nil {
			u.sendCommand(nil, stepNone, cmd.Args...)
		}
	}
	return true
}

// teachLoad keeps the script of a SCRIPT LOAD that goes to one server.
func (w *worker) teachLoad(_ *upstream, args [][]byte) { w.server.library.remember(args[2]) }

// teachExists gives a server the scripts that SCRIPT EXISTS asks for, since EVALSHA would find them there too.
func (w *worker) teachExists(u *upstream, args [][]byte) {
	for _, sha := range args[2:] {
		w.teachScript(u, sha)
	}
}

// flushAllUpstreams returns the connections that FLUSHALL needs.
func (wd *wholeDatabases) flushAllUpstreams(cl *client) ([]*upstream, error) {
	all, err := wd.worker.reachable(cl)
	return append(all, wd.upstreams(cl.proto)...), err
}

// upstreams returns the connections to those of the databases 1 to 15 that have a server.
func (wd *wholeDatabases) upstreams(proto int) (all []*upstream) {
	for _, d := range wd.routes[1:] {
		if u := d.upstreams[proto-2]; u != nil {
			all = append(all, u)
		}
	}
	return all
}
