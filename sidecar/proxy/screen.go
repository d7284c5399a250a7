package proxy

import "ringside/resp"

// A few clients need a closer look at each command: before they have logged in, as a read-only user, until their first
// command on the data of a database, and while the slow log shows keys. All others pay for one test of client.screened.

// rescreen follows a change of anything that client.screened depends on.
func (cl *client) rescreen() {
	cl.screened = !cl.authed || cl.readOnly || cl.db != noDatabase && !cl.used.has(cl.db) ||
		cl.worker.server.live().SlowLines == ShownKeys
}

// selectDatabase makes db the database of the client's next commands.
func (cl *client) selectDatabase(db int) {
	cl.db = db
	cl.rescreen()
}

// screen takes that look. If it reports done, dispatch returns begun.
func (cl *client) screen(c *command, cmd resp.Command) (done, begun bool) {
	w := cl.worker
	switch {
	case !cl.authed && !c.beforeAuth:
		cl.refuse(w, errNoAuth)
		return true, true
	case cl.readOnly && !c.onlyReads:
		w.forgetHold(cl) // the command may have waited while its user could write
		w.reject(cl, c, cl.noPermission(c.info.Name))
		return true, true
	case !c.data || cl.db == noDatabase:
		return false, false
	}
	if cl.used == 0 {
		cl.usedSince = w.now
	}
	cl.used = cl.used.with(cl.db)
	if w.server.live().SlowLines == ShownKeys {
		before := cl.tail
		cl.screened = false
		begun, done = w.dispatch(cl, cmd), true
		if cl.tail != before {
			w.slowlog.keepKey(cl.tail, c, cmd.Args)
		}
	}
	cl.rescreen()
	return done, begun
}
