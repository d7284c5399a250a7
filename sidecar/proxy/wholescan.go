package proxy

import (
	"slices"
	"strconv"

	"ringside/resp"
	"ringside/ring"
)

// A server's cursor means nothing to another server, so a scan of a whole database that moves must begin again, or it
// would miss keys. The bits above the server's own cursor therefore say which server it is from. They are 0 for the
// database's first server, whose replies stay as they are. Redis ignores the bits above the size of its table, so a
// script can go on with such a cursor too; and the whole fits into the 53 bits of a floating-point number.
const (
	wholeTagShift = 36
	wholeTags     = 1<<17 - 1
)

// wholeTag returns the high bits of the cursors of a server, for a database whose first server was first.
func wholeTag(server, first string) uint64 {
	if server == first {
		return 0
	}
	return uint64(1+ring.Hash([]byte(server))%wholeTags) << wholeTagShift
}

// ownCursor returns the cursor to send to the server of a tag: 0 if the client's is from another server.
func ownCursor(cursor, tag uint64) uint64 {
	if own := cursor ^ tag; own>>wholeTagShift == 0 {
		return own
	}
	return 0
}

// scan is SCAN in the databases 1 to 15.
func (wd *wholeDatabases) scan(cl *client, c *command, cmd resp.Command) bool {
	w := wd.worker
	to, _ := wd.route(cl.db)
	u, err := w.ownerFor(cl, to)
	cursor, isNumber := parseCursor(cmd.Args[1])
	if err != nil || !u.ready || !isNumber {
		return w.forward(cl, c, cmd, to)
	}
	t := &wholeScan{tag: wholeTag(u.name, w.routes.topology.FirstServerOf(cl.db))}
	t.request = w.begin(cl, c, t)
	args := slices.Clone(cmd.Args)
	args[1] = strconv.AppendUint(nil, ownCursor(cursor, t.tag), 10)
	u.sendCommand(t.request, 0, args...)
	return true
}

// wholeScan is the task of one page.
type wholeScan struct {
	request *request
	tag     uint64
}

// replied implements task.
func (t *wholeScan) replied(w *worker, _ *upstream, _ int32, frame []byte) {
	cursor, _, ok := pageOf(frame)
	if !ok || cursor == 0 || t.tag == 0 {
		w.finish(t.request, frame)
		return
	}
	page, _ := resp.ElementsOf(frame)
	page.Next()
	names, _ := page.Next()
	w.finish(t.request, append(resp.AppendBulk(resp.AppendArray(nil, 2), formatCursor(cursor|t.tag)), names...))
}

// refused implements task.
func (t *wholeScan) refused(w *worker, _ int32, err error) { w.fail(t.request, err) }
