package membership

import (
	"context"
	"slices"
	"time"

	"github.com/hashicorp/memberlist"
)

// Bounds of queries. A peer that does not accept holds a sender for the stream timeout.
const (
	// MaxQueryBody is the most bytes that a question or an answer may have.
	MaxQueryBody = 1 << 20

	maxQueries      = 32 // of this sidecar, under way at once
	maxQuerySenders = 32 // for each of them
	maxAnswering    = 64 // questions of peers, being answered at once
)

const (
	// firstPacketTopic is the first of the topics whose questions and answers travel as packets, if they fit one.
	firstPacketTopic = 128
	// resendEvery is how often a question that travels as a packet is repeated, until it is answered.
	resendEvery = 150 * time.Millisecond
)

func travelsAsPacket(topic byte, msg []byte) bool {
	return topic >= firstPacketTopic && len(msg) <= maxPacket
}

// queries holds the state of the queries in both directions. Gossip.mu guards it.
type queries struct {
	open      map[uint64]*openQuery // by id
	answering int
}

// openQuery is a question of this sidecar that waits for answers. Gossip.mu guards it.
type openQuery struct {
	awaited map[string]bool
	answers map[string][]byte
	done    chan struct{} // closed when no peer is awaited any more
	packet  []byte        // the question, if it travels as one
}

// settle stops waiting for a peer, and reports whether it was awaited.
func (q *openQuery) settle(peer string) bool {
	if !q.awaited[peer] {
		return false
	}
	if delete(q.awaited, peer); len(q.awaited) == 0 {
		close(q.done)
	}
	return true
}

// Query sends a question to the named peers, whose Callbacks.Answer gets it, and returns their answers by name. It
// returns when each has answered or could not be sent to, or when ctx ends, which must be bounded: a peer that is
// frozen, or does not know the topic, never answers. The meaning of topic is the caller's.
//
// Topics from 128 on need no connection: their messages travel as packets unless they are too long. Such a question is
// repeated until it is answered, so a peer may get it several times.
func (g *Gossip) Query(ctx context.Context, peers []string, topic byte, question []byte) map[string][]byte {
	id, q := g.openQuery(peers, topic, question)
	if q == nil {
		return nil
	}
	for waiting := true; waiting; {
		var resend <-chan time.Time
		if q.packet != nil {
			g.sendPacket(g.ml.Load(), packet{to: g.awaitedTargets(q), msg: q.packet})
			resend = time.After(resendEvery)
		}
		select {
		case <-resend:
		case <-q.done:
			waiting = false
		case <-ctx.Done():
			waiting = false
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.queries.open, id)
	clear(q.awaited) // the senders skip the peers that they have not reached yet
	return q.answers
}

// awaitedTargets returns the peers that have yet to answer, and can still be asked.
func (g *Gossip) awaitedTargets(q *openQuery) (targets []target) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for name := range q.awaited {
		if to, ok := g.queryTarget(name); ok && !g.stopped {
			targets = append(targets, to)
		}
	}
	return targets
}

// openQuery registers a query, and starts its senders if it needs streams. It returns nil if there is no peer to ask,
// or no room for the query.
func (g *Gossip) openQuery(peers []string, topic byte, question []byte) (uint64, *openQuery) {
	g.mu.Lock()
	defer g.mu.Unlock()
	ml := g.ml.Load()
	if g.stopped || ml == nil || len(g.queries.open) >= maxQueries || len(question) > MaxQueryBody {
		return 0, nil
	}
	q := &openQuery{awaited: map[string]bool{}, answers: map[string][]byte{}, done: make(chan struct{})}
	targets := make(chan target, len(peers))
	for _, name := range peers {
		if to, ok := g.queryTarget(name); ok && !q.awaited[name] {
			q.awaited[name] = true
			targets <- to
		}
	}
	close(targets)
	if len(q.awaited) == 0 {
		return 0, nil
	}
	id := g.rnd.Uint64() // not a counter: an answer to an earlier process of this name must not match
	g.queries.open[id] = q
	msg := encodeQuery(kindQuery, g.tab.own(), id, topic, question)
	if travelsAsPacket(topic, msg) {
		q.packet = msg
		return id, q
	}
	for range min(len(q.awaited), maxQuerySenders) {
		g.sends.Go(func() { g.sendQuery(ml, q, targets, msg) })
	}
	return id, q
}

func (g *Gossip) sendQuery(ml *memberlist.Memberlist, q *openQuery, targets <-chan target, msg []byte) {
	for to := range targets {
		g.mu.Lock()
		awaited := q.awaited[to.node.Name]
		g.mu.Unlock()
		if awaited && !g.sendReliable(ml, to, kindQuery, msg) {
			g.mu.Lock()
			q.settle(to.node.Name)
			g.mu.Unlock()
		}
	}
}

// queryTarget returns the address of a peer that may be asked and answered. Called with mu held.
func (g *Gossip) queryTarget(name string) (target, bool) {
	m := g.tab.members[name]
	if name == g.cfg.Name || !g.isAdmitted(m) || m.state != Alive || m.ip == nil {
		return target{}, false
	}
	return m.target(), true
}

// heardQuery answers a peer's question, on a goroutine of its own. Called with mu held, from a delegate.
func (g *Gossip) heardQuery(m message) {
	to, ok := g.queryTarget(m.records[0].Name)
	ml := g.ml.Load()
	if !ok || g.stopped || ml == nil || g.cb.Answer == nil {
		return
	}
	if g.queries.answering >= maxAnswering {
		g.met.dropped.WithLabelValues("mailbox_full").Inc()
		return
	}
	g.queries.answering++
	own, question := g.tab.own(), slices.Clone(m.body)
	g.sends.Go(func() {
		switch answer := g.cb.Answer(m.topic, question); {
		case len(answer) > MaxQueryBody:
			g.met.dropped.WithLabelValues("too_long").Inc()
		case answer != nil:
			g.sendAnswer(ml, to, m.topic, encodeQuery(kindAnswer, own, m.id, m.topic, answer))
		}
		g.mu.Lock()
		defer g.mu.Unlock()
		g.queries.answering--
	})
}

func (g *Gossip) sendAnswer(ml *memberlist.Memberlist, to target, topic byte, msg []byte) {
	if travelsAsPacket(topic, msg) {
		g.sendPacket(ml, packet{to: []target{to}, msg: msg})
		return
	}
	g.sendReliable(ml, to, kindAnswer, msg)
}

// heardAnswer keeps the answer of a peer that was asked. Called with mu held, from a delegate.
func (g *Gossip) heardAnswer(m message) {
	from := m.records[0].Name
	if q := g.queries.open[m.id]; q != nil && q.settle(from) {
		q.answers[from] = slices.Clone(m.body)
	}
}
