package proxy

import (
	"bytes"
	"strconv"

	"ringside/resp"
)

// unblock is CLIENT UNBLOCK id [TIMEOUT|ERROR]. The client waits on a cache server, by a connection of its own, and
// only that server can end the wait without losing what it may be about to hand over: it is asked to unblock that
// connection, by the number that it gave it.
func (ro *roster) unblock(cl *client, c *command, cmd resp.Command) bool {
	w := ro.worker
	id, err := strconv.ParseInt(string(cmd.Args[2]), 10, 64)
	reason := "TIMEOUT"
	switch {
	case err != nil:
		cl.refuse(w, errNumber)
		return true
	case len(cmd.Args) > 4:
		cl.refuse(w, errSyntax)
		return true
	case len(cmd.Args) == 4 && bytes.EqualFold(cmd.Args[3], []byte("error")):
		reason = "ERROR"
	case len(cmd.Args) == 4 && !bytes.EqualFold(cmd.Args[3], []byte("timeout")):
		cl.refuse(w, resp.Refusal("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR"))
		return true
	}
	r := w.newRequest(cl, c.index, kindAway)
	proto := cl.proto
	w.away(r, func() func() {
		type wait struct {
			server string
			number int64
		}
		var found wait
		for _, one := range collect(w.server, func(w *worker) wait {
			blocked := w.roster.clients[id]
			if blocked == nil || !blocked.isBlocked() || blocked.session.own == nil || !blocked.session.call.sent {
				return wait{}
			}
			return wait{blocked.session.own.name, blocked.session.own.clientID}
		}) {
			if one.number != 0 {
				found = one
			}
		}
		return func() {
			w.turn()
			if found.number == 0 || w.routes.topology.CacheIndex(found.server) < 0 {
				w.finish(r, resp.AppendInt(nil, 0))
				return
			}
			u, err := w.upstreamOf(found.server, proto)
			if err != nil {
				w.fail(r, err)
				return
			}
			r.kind, r.details = kindTask, &details{}
			unblock := &everywhere{r: r, done: func(w *worker, r *request, frames [][]byte) { w.finish(r, frames[0]) }}
			unblock.send(w, []*upstream{u}, [][]byte{[]byte("CLIENT"), []byte("UNBLOCK"), strconv.AppendInt(nil, found.number, 10), []byte(reason)})
		}
	})
	return true
}
