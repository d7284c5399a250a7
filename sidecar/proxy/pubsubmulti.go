package proxy

import (
	"bytes"

	"ringside/resp"
)

// Any server reaches and counts all subscribers, so PUBLISH and PUBSUB run on the server of their transaction's keys.
// A transaction without keys runs where PUBLISH does.

// queuedPubSub is a PUBLISH or PUBSUB among the commands of a transaction for its server.
type queuedPubSub struct {
	at      int
	combine pubsubCombiner
}

// runsAnywhere reports whether a queued command leaves it to the others where its transaction runs.
func (m *transactor) runsAnywhere(db int, c *command, args [][]byte) bool {
	w := m.worker
	if _, whole := w.wholes.route(db); whole && db > 0 {
		return false
	}
	return c.inMulti == multiAnywhere || c.inMulti == multiByChannel && !w.hub.publishesByChannel() && !isOurs(args[1])
}

// notePubSub takes note of the command that was queued last, if it is about publish and subscribe.
func (tx *transaction) notePubSub(c *command, args [][]byte) {
	if tx.aborted || !c.info.Flags.Has(resp.FlagPubsub) {
		return
	}
	tx.ordered = true
	if combine := combinerOf(c, args); combine != nil {
		tx.pubsub = append(tx.pubsub, queuedPubSub{tx.sent - 1, combine})
	}
}

// withoutKeys reports whether the transaction has commands for a server, and any server will do.
func (s *session) withoutKeys() bool { return !s.tx.placed && s.watch == nil && s.tx.sent > 0 }

// amendPubSub calls done with the server's reply to EXEC, in which the replies to PUBLISH and PUBSUB are what they are
// outside a transaction.
func (tx *transaction) amendPubSub(w *worker, u *upstream, frame []byte, done func(frame []byte)) {
	queued := tx.pubsub
	tx.pubsub = nil
	elements, ok := resp.ElementsOf(bytes.Clone(frame))
	if !ok || elements.Len() != tx.sent {
		done(frame)
		return
	}
	replies := make([][]byte, tx.sent)
	for i := range replies {
		replies[i], _ = elements.Next()
	}
	waiting := 1
	amended := func() {
		if waiting--; waiting == 0 {
			done(append(resp.AppendArray(nil, len(replies)), bytes.Join(replies, nil)...))
		}
	}
	for _, q := range queued {
		if v, _, err := resp.Decode(replies[q.at]); err == nil && v.Kind != resp.KindError {
			waiting++
			q.combine(w, []*upstream{u}, []resp.Value{v}, func(reply []byte) { replies[q.at] = reply; amended() })
		}
	}
	amended()
}
