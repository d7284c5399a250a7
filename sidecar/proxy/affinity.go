package proxy

import (
	"ringside/resp"
	"ringside/ring"
)

// affinity says whether one cache server has all plain keys that a client has used. Only such a client waits for a
// silent server: replies come in order, so any other would wait for the keys of healthy servers too. See stall.go.
//
// It follows the keys, so a job queue keeps its affinity when its database moves.
type affinity struct {
	several bool  // the client has used more than one server
	used    bool  // it has used any
	last    route // of a key that it has used; the server is that of an earlier topology, perhaps
}

// covers reports whether note would change nothing. Every command on plain keys asks this, and it is inlined.
func (a *affinity) covers(to route) bool { return a.several || a.used && a.last.server == to.server }

// note takes the route of a command.
func (a *affinity) note(w *worker, to route) {
	if a.covers(to) {
		return
	}
	a.several = a.used && a.server(w) != to.server
	a.used, a.last = true, to
}

// server returns the index of the server that has the client's keys now, or ring.None.
func (a *affinity) server(w *worker) uint16 {
	if a.last.db == 0 {
		return w.routeFrom(a.last.vnode, a.last.origin).server
	}
	to, _ := w.wholes.route(int(a.last.db))
	return to.server
}

// isOnlyTo reports whether the client has used no other server than that of u.
func (a *affinity) isOnlyTo(u *upstream) bool {
	if a.several || !a.used {
		return !a.several
	}
	i := a.server(u.worker)
	return i != ring.None && u.worker.routes.topology.Caches[i].Name == u.name
}

// noteUnread notes the keys of the commands that a client has sent behind one that waits in its input. It overwrites
// buf. Otherwise:
//
//  1. A new client's first command waits for the handshake with a silent server.
//  2. Its commands for other servers stay unread, so it counts as having used only that one.
//  3. They all wait without end.
func (cl *client) noteUnread(buf []byte) {
	w := cl.worker
	if !cl.stopped || cl.db != 0 || cl.affinity.several {
		return
	}
	parser := resp.Parser{Limits: cl.parser.Limits}
	for in := cl.conn.Peek(buf); !cl.affinity.several; {
		cmd, n, err := parser.Next(in)
		if err != nil || n == 0 {
			return
		}
		in = in[n:]
		if len(cmd.Args) == 0 {
			continue
		}
		switch c := w.server.commands.ofCall(cmd.Args); {
		case c == nil:
		case c.info.Name == "select":
			return
		case c.data:
			cl.noteKeys(c, cmd.Args)
		}
	}
}

// noteKeys notes the plain keys of a call in database 0.
func (cl *client) noteKeys(c *command, args [][]byte) {
	w := cl.worker
	w.positions, _ = c.info.Keys(args, w.positions[:0]) // a call with bad keys uses none
	for _, p := range w.positions {
		if isRow, err := w.server.keyspaces.Match(w.hasher, args[p], &w.key); err == nil && !isRow {
			cl.affinity.note(w, w.route(args[p]))
		}
	}
}
