package proxy

import (
	"slices"

	"ringside/resp"
)

// Each message is published on one cache server (publish.go), and each topic is subscribed on all of them. So a message
// comes exactly once, whichever server a PUBLISH, a script or a keyspace notification has used, and nothing has to move
// when the ring changes. It comes by one connection for all clients of a worker, the server's first feed (feed.go),
// which keeps its order. Further feeds only make the server count the clients (tally.go).
//
// Delivery is at most once, as in Redis: a server's messages are lost while its feed is.

// scope is a kind of name that clients subscribe to.
type scope uint8

const (
	channelScope scope = iota
	patternScope
	shardScope
	scopes = 3
)

// The words of a scope: of the commands, their replies and the messages.
var (
	subscribeWords   = [scopes]string{"subscribe", "psubscribe", "ssubscribe"}
	unsubscribeWords = [scopes]string{"unsubscribe", "punsubscribe", "sunsubscribe"}
	messageWords     = [scopes]string{"message", "pmessage", "smessage"}
)

// topic is a name that clients of this worker listen to.
type topic struct {
	scope scope
	name  string
	// listeners get its messages. False marks a client that is unsubscribing: the servers do not count it any more, but
	// it still gets the messages that are under way.
	listeners map[*client]bool
	counted   int // listeners that are true
}

// has reports whether a client is a listener, counted or not.
func (t *topic) has(cl *client) bool {
	_, listens := t.listeners[cl]
	return listens
}

// hub is all that the clients of one worker listen to.
type hub struct {
	worker *worker
	topics [scopes]map[string]*topic
	// wanted is what the feeds of each lane subscribe to, with the number of topics that need it.
	wanted [lanes]map[subscription]int
	feeds  map[feedKey]*feed
	epoch  uint64 // of the topology whose servers have confirmed all topics
	naming bool   // the servers of a later topology have been asked to
}

func newHub(w *worker) *hub {
	h := &hub{worker: w, feeds: map[feedKey]*feed{}}
	for i := range h.topics {
		h.topics[i] = map[string]*topic{}
	}
	for i := range h.wanted {
		h.wanted[i] = map[subscription]int{}
	}
	return h
}

// listen makes cl a listener. The servers have taken that in when a later barrier is passed.
func (h *hub) listen(cl *client, sc scope, name string) *topic {
	t := h.topics[sc][name]
	if t == nil {
		t = &topic{scope: sc, name: name, listeners: map[*client]bool{}}
		h.topics[sc][name] = t
	}
	t.listeners[cl] = true
	h.recount(t, t.counted+1)
	return t
}

// uncount takes a listener out of the servers' counts.
func (h *hub) uncount(cl *client, t *topic) {
	if t.listeners[cl] {
		t.listeners[cl] = false
		h.recount(t, t.counted-1)
	}
}

// unlisten ends the delivery to a listener.
func (h *hub) unlisten(cl *client, t *topic) {
	if !t.has(cl) {
		return // the name may be another topic's by now
	}
	h.uncount(cl, t)
	delete(t.listeners, cl)
	if len(t.listeners) == 0 {
		delete(h.topics[t.scope], t.name)
	}
}

// recount has the servers count n clients for a topic.
func (h *hub) recount(t *topic, n int) {
	before, after := subscriptionsFor(t.scope, t.name, t.counted), subscriptionsFor(t.scope, t.name, n)
	t.counted = n
	for _, s := range after {
		if slices.Contains(before, s) {
			continue
		}
		if h.wanted[s.lane][s]++; h.wanted[s.lane][s] == 1 {
			h.post(subscribeWords[s.scope], s)
		}
	}
	for _, s := range before {
		if slices.Contains(after, s) {
			continue
		}
		if h.wanted[s.lane][s]--; h.wanted[s.lane][s] == 0 {
			delete(h.wanted[s.lane], s)
			h.post(unsubscribeWords[s.scope], s)
		}
	}
}

// post sends a command about a subscription to the open feeds of its lane. The others subscribe when they are opened.
func (h *hub) post(word string, s subscription) {
	for _, f := range h.feeds {
		if f.live && f.key.lane == s.lane {
			f.post(word, s.name)
		}
	}
}

// message hands a message to the listeners of a topic.
func (h *hub) message(sc scope, name, frame []byte) {
	if t := h.topics[sc][string(name)]; t != nil {
		for cl := range t.listeners {
			cl.deliver(t, frame)
		}
	}
}

// deliver sends the client a message, a push of RESP3. It is no reply and waits for none, except for the confirmation
// of a subscription: one server may count the client, and send it messages, before another has confirmed.
func (cl *client) deliver(t *topic, frame []byte) {
	w := cl.worker
	w.stats.messages++
	kind := frame[0]
	if cl.proto == 2 {
		kind = byte(resp.KindArray)
	}
	unsent := 0
	if s := cl.session; s != nil && s.subs.owed.hold(t, kind, frame[1:]) {
		unsent = s.subs.owed.held
	} else {
		cl.aloud(func() { cl.conn.SetOut(append(append(cl.conn.Out(len(frame)), kind), frame[1:]...)) })
	}
	if !cl.cut && unsent+cl.conn.Buffered() > min(w.server.cfg.OutputMessages, w.server.live().OutputHard) {
		cl.cut = true
		w.stats.cutOutput++
		cl.conn.Close(errOutput)
	}
}
