package proxy

import (
	"bytes"

	"ringside/resp"
)

// In XREAD, the id $ means the stream's last id at the moment at which the server gets the command. A blocking XREAD
// may get there late, after its own connection's handshake, and again after a hand-over; it would miss the entries in
// between. So the proxy asks for the last ids at once: in front of the command if its connection is open, and else by
// the shared one. Whenever the command is sent later, it has those ids.

// lastIDs is the task that replaces each $ of a blocking XREAD. A call's part is the place of the argument.
type lastIDs struct {
	call    *ownCall
	waiting int
}

// fromNowAt returns the places of the ids of XREAD that are $, and the distance from each id to its key.
func fromNowAt(args [][]byte) (places []int, streams int) {
	for i := 1; i < len(args); i += 2 { // each option before STREAMS has one value
		if !bytes.EqualFold(args[i], []byte("streams")) {
			continue
		}
		streams = (len(args) - i - 1) / 2
		for at := len(args) - streams; at < len(args); at++ {
			if string(args[at]) == "$" {
				places = append(places, at)
			}
		}
		break
	}
	return places, streams
}

// askLastIDs asks a connection that is ready for the ids of a blocking XREAD that has a $.
func (w *worker) askLastIDs(t *ownCall, u *upstream) {
	places, streams := fromNowAt(t.args)
	r := errand(&lastIDs{call: t, waiting: len(places)})
	for _, at := range places {
		u.sendCommand(r, int32(at), []byte("XINFO"), []byte("STREAM"), t.args[at-streams])
	}
}

// replied implements task.
func (l *lastIDs) replied(w *worker, _ *upstream, at int32, frame []byte) {
	if id := lastIDOf(frame); id != nil {
		l.call.args[at] = bytes.Clone(id)
	}
	l.came(w)
}

// refused implements task. The $ stays, and the command itself meets whatever is wrong.
func (l *lastIDs) refused(w *worker, _ int32, _ error) { l.came(w) }

func (l *lastIDs) came(w *worker) {
	if l.waiting--; l.waiting == 0 && !l.call.begun && !l.call.given {
		l.call.again(w)
	}
}

// lastIDOf finds the last id in the reply to XINFO STREAM; nil if the server has refused for another reason than that
// there is no such stream.
func lastIDOf(frame []byte) []byte {
	if bytes.HasPrefix(frame, []byte("-ERR no such key")) {
		return []byte("0-0")
	}
	fields, _ := resp.ElementsOf(frame)
	for {
		name, more := fields.Next()
		value, _ := fields.Next()
		if text, _ := resp.BulkOf(name); !more || string(text) == "last-generated-id" {
			id, _ := resp.BulkOf(value)
			return id
		}
	}
}

// hasFromNow reports whether an XREAD has a $.
func hasFromNow(args [][]byte) bool {
	places, _ := fromNowAt(args)
	return len(places) > 0
}
