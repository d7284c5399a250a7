package proxy

import (
	"fmt"
	"maps"
	"slices"

	"ringside/cache"
	"ringside/internal/each"
	"ringside/resp"
)

const (
	// errOurChannel refuses channels by which sidecars speak to each other. Patterns do not see them.
	errOurChannel   = resp.Refusal("ERR channels that begin with " + cache.Prefix + " are ringside's own")
	errShardInMulti = resp.Refusal("ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client")
)

// subscriptions is what one client listens to.
type subscriptions struct {
	topics [scopes]map[string]*topic
	// catchUp is what the client's next command waits for: see caughtUp.
	catchUp *barrier
	// owed are the replies that wait for the servers to confirm a change.
	owed confirmations
	// changed: the transaction that is being answered has subscribed or unsubscribed.
	changed bool
}

func (s *subscriptions) count() int {
	return len(s.topics[channelScope]) + len(s.topics[patternScope]) + len(s.topics[shardScope])
}

// told is the count in the replies: shard channels count by themselves.
func (s *subscriptions) told(sc scope) int64 {
	if sc == shardScope {
		return int64(len(s.topics[shardScope]))
	}
	return int64(len(s.topics[channelScope]) + len(s.topics[patternScope]))
}

// caughtUp has the next command of a client with a session wait for a barrier. While it reports false, the handler must
// return false; the command is begun again when the barrier is passed.
func (h *hub) caughtUp(cl *client) bool {
	subs := &cl.session.subs
	if subs.catchUp == nil {
		subs.catchUp = h.barrier(cl.resume)
	}
	if subs.catchUp.missing > 0 {
		return false
	}
	subs.catchUp = nil
	return true
}

// resume has the command begun again that waits for b, unless the client has left.
func (cl *client) resume(b *barrier) {
	if cl.session != nil && cl.session.subs.catchUp == b {
		cl.ordering = false
		cl.goOn()
	}
}

// subscribe returns the handler of SUBSCRIBE, PSUBSCRIBE or SSUBSCRIBE. The reply waits until the servers have
// confirmed, so that what is published after it comes; it is an error only if no server has.
func subscribe(sc scope) handler {
	return func(w *worker, cl *client, c *command, cmd resp.Command) bool {
		if w.multi.collecting {
			w.multi.collected = cl.subscribeInMulti(sc, cmd.Args[1:], w.multi.collected)
			return true
		}
		subs := &cl.needSession().subs
		if !cl.owesOnlyConfirmations() {
			return false
		}
		// Messages that are under way for other clients were published too early for this one.
		shared := func(name []byte) bool {
			t := w.hub.topics[sc][string(name)]
			return t != nil && !t.has(cl)
		}
		if (subs.catchUp != nil || slices.ContainsFunc(cmd.Args[1:], shared)) && (cl.owed > 0 || !w.hub.caughtUp(cl)) {
			return false
		}
		reply, added, err := cl.addTopics(sc, cmd.Args[1:], nil)
		if err != nil {
			cl.refuse(w, err)
			return true
		}
		r := w.newRequest(cl, c.index, kindAway)
		cl.confirm(&confirmation{request: r, added: added, finish: func(b *barrier) {
			if b.reached || len(added) == 0 || subs.owed.held > 0 {
				cl.aloud(func() { w.finish(r, reply) })
				return
			}
			changedSince := func(t *topic) bool { return subs.topics[sc][t.name] != t || subs.owed.addedAt[t] > 0 }
			cl.removeTopics(slices.DeleteFunc(added, changedSince))
			w.fail(r, b.failure())
		}})
		return true
	}
}

func orNoServer(err error) error {
	if err == nil {
		return errNoCacheServer
	}
	return err
}

// addTopics subscribes to all of the names or to none. It appends the replies to dst, and returns the new topics.
func (cl *client) addTopics(sc scope, names [][]byte, dst []byte) (reply []byte, added []*topic, err error) {
	w, subs := cl.worker, &cl.session.subs
	if len(w.routes.serving) == 0 {
		return nil, nil, w.noOwner()
	}
	if subs.topics[sc] == nil {
		subs.topics[sc] = map[string]*topic{}
	}
	for _, arg := range names {
		name := string(arg)
		switch limit := w.server.cfg.Subscriptions; {
		case subs.topics[sc][name] != nil:
		case sc != patternScope && isOurs(arg):
			err = errOurChannel
		case subs.count() >= limit:
			err = resp.Refusal(fmt.Sprintf("ERR too many subscriptions: one client may have %d", limit))
		default:
			t := w.hub.listen(cl, sc, name)
			subs.topics[sc][name], added = t, append(added, t)
		}
		if err != nil {
			cl.removeTopics(added)
			return nil, nil, err
		}
		dst = appendSubscription(dst, cl.proto, subscribeWords[sc], &name, subs.told(sc))
	}
	w.hub.connect()
	return dst, added, nil
}

func (cl *client) removeTopics(topics []*topic) {
	for _, t := range topics {
		delete(cl.session.subs.topics[t.scope], t.name)
		cl.worker.hub.unlisten(cl, t)
	}
}

// subscribeInMulti appends the replies to a subscription that is part of a transaction.
func (cl *client) subscribeInMulti(sc scope, names [][]byte, dst []byte) []byte {
	var err error = errShardInMulti
	if sc != shardScope {
		var reply []byte
		if reply, _, err = cl.addTopics(sc, names, dst); err == nil {
			cl.session.subs.changed = true
			return reply
		}
	}
	_, text := errorReply(err)
	return resp.AppendError(dst, text)
}

// finishTransaction completes an EXEC, once the servers know what it has subscribed and unsubscribed. reply is kept.
func (cl *client) finishTransaction(r *request, reply []byte) {
	surveyor := cl.worker.surveyor
	if cl.session == nil || !cl.session.subs.changed {
		surveyor.finishExec(r, reply)
		return
	}
	questions := surveyor.collected
	cl.session.subs.changed, surveyor.collected = false, nil
	var all []*topic
	for _, topics := range cl.session.subs.topics {
		all = slices.AppendSeq(all, maps.Values(topics))
	}
	cl.confirm(&confirmation{request: r, added: all, finish: func(*barrier) {
		surveyor.collected = questions
		surveyor.finishExec(r, reply)
	}})
}

// endSubscriptions is for a client that leaves or resets.
func (cl *client) endSubscriptions(s *session) {
	for _, topics := range s.subs.topics {
		for _, t := range topics {
			cl.worker.hub.unlisten(cl, t)
		}
	}
	cl.dropConfirmations(&s.subs.owed)
	if s.subs.count() > 0 {
		cl.worker.hub.departed()
	}
	s.subs = subscriptions{}
}

// unsubscribedAll is caughtUp for QUIT and RESET: once they are answered, no server counts the client.
func (h *hub) unsubscribedAll(cl *client) bool {
	if !cl.isSubscribed() {
		return true
	}
	for _, topics := range cl.session.subs.topics {
		for _, t := range topics {
			h.uncount(cl, t)
		}
	}
	return h.caughtUp(cl)
}

// unsubscribe returns the handler of UNSUBSCRIBE, PUNSUBSCRIBE or SUNSUBSCRIBE: of the names given, or of all. The
// reply comes after the messages that were published before, and when no server counts the client any more.
func unsubscribe(sc scope) handler {
	return func(w *worker, cl *client, c *command, cmd resp.Command) bool {
		subs := &cl.needSession().subs
		var removed []*topic
		if w.multi.collecting {
			subs.changed = true
			w.multi.collected, removed = cl.leaveTopics(sc, cmd.Args[1:], w.multi.collected)
			cl.removeTopics(removed)
			return true
		}
		if !cl.owesOnlyConfirmations() {
			return false
		}
		idle := subs.count() == 0 && cl.owed == 0
		reply, removed := cl.leaveTopics(sc, cmd.Args[1:], nil)
		if len(cmd.Args) == 1 && len(removed) > 0 {
			w.hub.departed()
		}
		r := w.newRequest(cl, c.index, kindAway)
		finish := func(*barrier) { cl.aloud(func() { w.finish(r, reply) }) }
		if idle {
			finish(nil)
		} else {
			cl.confirm(&confirmation{request: r, removed: removed, finish: finish})
		}
		return true
	}
}

// leaveTopics unsubscribes, and appends the replies to dst. The topics that it returns still deliver to the client.
func (cl *client) leaveTopics(sc scope, args [][]byte, dst []byte) (reply []byte, removed []*topic) {
	subs := &cl.session.subs
	names := subs.named(sc, args)
	for _, name := range names {
		if t := subs.topics[sc][name]; t != nil {
			delete(subs.topics[sc], name)
			cl.worker.hub.uncount(cl, t)
			removed = append(removed, t)
		}
		dst = appendSubscription(dst, cl.proto, unsubscribeWords[sc], &name, subs.told(sc))
	}
	if len(names) == 0 {
		dst = appendSubscription(dst, cl.proto, unsubscribeWords[sc], nil, subs.told(sc))
	}
	return dst, removed
}

// named returns the arguments of an UNSUBSCRIBE; if there are none, the names of all topics of the scope.
func (s *subscriptions) named(sc scope, args [][]byte) []string {
	if len(args) == 0 {
		return slices.Sorted(maps.Keys(s.topics[sc]))
	}
	return each.Map(args, func(arg []byte) string { return string(arg) })
}

// appendSubscription appends the reply about one name; nil: about none.
func appendSubscription(dst []byte, proto int, word string, name *string, count int64) []byte {
	dst = resp.AppendBulk(resp.AppendPush(dst, proto, 3), word)
	if name == nil {
		dst = resp.AppendNull(dst, proto)
	} else {
		dst = resp.AppendBulk(dst, *name)
	}
	return resp.AppendInt(dst, count)
}

// subscribed begins a request of a client that listens and speaks RESP2, in which it can do little else: a reply could
// be taken for a message.
func (h *hub) subscribed(cl *client, c *command, cmd resp.Command) bool {
	w := h.worker
	if c.subscribed == nil {
		w.reject(cl, c, resp.Refusal(fmt.Sprintf("ERR Can't execute '%s': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / "+
			"PING / QUIT / RESET are allowed in this context", c.info.Name)))
		return true
	}
	return c.subscribed(w, cl, c, cmd)
}

// pingSubscribed is PING of a client that is subscribed and speaks RESP2. The reply has the form of a message, and
// comes after the messages that were published before.
func (h *hub) pingSubscribed(cl *client, c *command, cmd resp.Command) bool {
	return h.caughtUp(cl) && answer(pong)(h.worker, cl, c, cmd)
}

func pong(_ *client, cmd resp.Command, dst []byte) []byte {
	var text []byte
	switch len(cmd.Args) {
	case 1:
	case 2:
		text = cmd.Args[1]
	default:
		return resp.AppendError(dst, string(resp.WrongArity("ping")))
	}
	return resp.AppendBulk(resp.AppendBulk(resp.AppendArray(dst, 2), "pong"), text)
}
