package proxy

import (
	"context"
	"fmt"
	"strconv"

	"ringside/resp"
)

// maxNextIDs is the highest count of RING NEXTID.
const maxNextIDs = 10_000

// nextID is RING NEXTID keyspace [count]. Its reply is an integer, or with a count an array of them.
func (w *worker) nextID(r *request, args [][]byte) {
	s := w.server
	ks, counted, count := s.keyspaces.ByName(string(args[0])), len(args) > 1, 1
	if counted {
		count, _ = strconv.Atoi(string(args[1])) // out of range after an error
	}
	switch {
	case ks == nil || s.deps.NextIDs == nil:
		w.fail(r, resp.Refusal(fmt.Sprintf("ERR there is no keyspace %.100q: give the name that it has in the configuration",
			args[0])))
		return
	case count < 1 || count > maxNextIDs:
		w.fail(r, resp.Refusal(fmt.Sprintf("ERR count must be an integer from 1 to %d", maxNextIDs)))
		return
	}
	w.away(r, func() func() {
		ctx, cancel := context.WithTimeout(s.ctx, s.live().RowTimeout)
		defer cancel()
		ids, err := s.deps.NextIDs(ctx, ks, count)
		var reply []byte
		if counted {
			reply = resp.AppendArray(reply, len(ids))
		}
		for _, id := range ids {
			reply = resp.AppendInt(reply, id)
		}
		return func() {
			if w.turn(); err != nil {
				w.fail(r, err)
			} else {
				w.finish(r, reply)
			}
		}
	})
}
