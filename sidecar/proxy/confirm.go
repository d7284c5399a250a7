package proxy

// SUBSCRIBE and UNSUBSCRIBE take effect when they are read, as in Redis, and only their replies wait for the servers.
// Applications rely on that. Celery, for one, would wait for ever if a SUBSCRIBE waited for the reply before it:
//
//  1. The client sends SUBSCRIBE, UNSUBSCRIBE and SUBSCRIBE for the result of each task, and awaits no reply.
//  2. By another connection it queues the tasks, and reads their results once. They are not there yet.
//  3. A worker publishes the last result, before the last SUBSCRIBE has had its turn.

// confirmation is the reply to a change of subscriptions, while it waits for a barrier or for the replies before it.
type confirmation struct {
	request        *request
	added, removed []*topic
	finish         func(*barrier) // completes the request
	passed         *barrier       // nil until then
	messages       []byte         // that are to follow the reply
}

// confirmations are those that a client is owed, oldest first. Each is a request, so Config.InFlight bounds them.
type confirmations struct {
	queue []*confirmation
	sent  int // positions count from the client's first confirmation: queue[0] is at position sent+1
	// addedAt and removedAt have the positions at which the client learns of the last such change of a topic.
	addedAt, removedAt map[*topic]int
	lastHeld           int // the latest position that holds messages
	held               int // bytes of them
}

// owesOnlyConfirmations reports whether a further change of subscriptions can begin.
func (cl *client) owesOnlyConfirmations() bool { return cl.owed == len(cl.session.subs.owed.queue) }

// confirm has c finished when the servers know of the client's subscriptions.
func (cl *client) confirm(c *confirmation) {
	owed := &cl.session.subs.owed
	if owed.addedAt == nil {
		owed.addedAt, owed.removedAt = map[*topic]int{}, map[*topic]int{}
	}
	owed.queue = append(owed.queue, c)
	for _, t := range c.added {
		owed.addedAt[t] = owed.sent + len(owed.queue)
		delete(owed.removedAt, t) // the client stays a listener, and what is under way follows this reply
	}
	for _, t := range c.removed {
		owed.removedAt[t] = owed.sent + len(owed.queue)
	}
	cl.worker.hub.barrier(func(b *barrier) {
		c.passed = b
		cl.sendConfirmations(owed)
	})
}

// sendConfirmations sends those whose turn has come, each with the messages that have waited for it.
func (cl *client) sendConfirmations(owed *confirmations) {
	for len(owed.queue) > 0 && owed.queue[0].passed != nil {
		c := owed.queue[0]
		owed.queue[0], owed.queue = nil, owed.queue[1:]
		owed.sent++
		for _, t := range c.added {
			if owed.addedAt[t] == owed.sent {
				delete(owed.addedAt, t)
			}
		}
		for _, t := range c.removed {
			if owed.removedAt[t] == owed.sent {
				delete(owed.removedAt, t)
				cl.worker.hub.unlisten(cl, t)
			}
		}
		c.finish(c.passed)
		owed.held -= len(c.messages)
		cl.aloud(func() { cl.conn.Write(c.messages) })
	}
}

// hold keeps a message of a topic that cannot be sent yet, and reports whether it has. A message follows the reply to
// its SUBSCRIBE and the messages before it, and precedes the reply to its UNSUBSCRIBE.
func (owed *confirmations) hold(t *topic, kind byte, rest []byte) bool {
	if len(owed.queue) == 0 {
		return false
	}
	at := max(owed.addedAt[t], owed.lastHeld)
	if end, removed := owed.removedAt[t]; removed {
		at = min(at, end-1)
	}
	if at <= owed.sent {
		return false
	}
	c := owed.queue[at-owed.sent-1]
	c.messages = append(append(c.messages, kind), rest...)
	owed.lastHeld = max(owed.lastHeld, at)
	owed.held += 1 + len(rest)
	return true
}

// dropConfirmations is for a client that has left.
func (cl *client) dropConfirmations(owed *confirmations) {
	for _, c := range owed.queue {
		for _, t := range c.removed {
			cl.worker.hub.unlisten(cl, t)
		}
		cl.worker.finish(c.request, nil)
	}
}
