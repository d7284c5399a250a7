package pgwire

import (
	"context"
	"encoding/json"
	"math"
	"math/rand/v2"
	"time"

	"ringside/internal/movepause"
	"ringside/internal/sql/sqlerr"
	"ringside/sidecar/pgwire/internal/txn"
)

const (
	// lowestID is the lower bound of the process ids that clients are given. It is far above the ids of the releases
	// before 0.3.0, which count upwards from txn.HighestPID.
	lowestID = 1 << 30
	// signalWait is how long a sidecar waits for its event loop and the shards, when it answers a clientQuestion. The
	// sidecar that asks waits longer.
	signalWait = 4 * time.Second
)

// errTerminated is the last message to a client that pg_terminate_backend disconnects.
var errTerminated = sqlerr.Refuse(sqlerr.Shutdown, "", "terminating connection due to administrator command")

// randomID returns a process id for a client of one event loop. engine is the index of that loop, and engines is the
// number of loops. The id is positive as an int4, and engines.of finds the loop by it. Being random, it is rarely that
// of another sidecar's client, or of a client that has left.
func randomID(engine, engines int) uint32 {
	n := uint32(engines)
	return (lowestID/n+1+rand.N((math.MaxInt32-lowestID)/n-2))*n + uint32(engine)
}

// clientQuestion asks a sidecar, as JSON, whether it has a client, or has it signal that client. It serves
// pg_cancel_backend and pg_terminate_backend.
type clientQuestion struct {
	// Peer identifies the client. A search sets only the ID, while a signal needs all fields to match.
	txn.Peer
	// Signal is true to cancel the client's statement or to disconnect it, and false only to find the client.
	Signal bool `json:"signal,omitempty"`
	// Terminate is true if the signal disconnects the client, and false if it cancels the client's statement.
	Terminate bool `json:"terminate,omitempty"`
}

// clientAnswer is a sidecar's reply to a clientQuestion.
type clientAnswer struct {
	// Found is the client that was asked for. It is nil if the sidecar has no such client, or if Late is true.
	Found *txn.Peer `json:"found,omitempty"`
	// Late is true if the sidecar does not know the answer, because its event loop or the shards did not respond in
	// time.
	Late bool `json:"late,omitempty"`
}

// allClients finds and signals the clients of all sidecars. It implements txn.Peers.
type allClients struct {
	// askAll is Deps.AskAll: it gives a question to all sidecars, and returns their answers and whether all have
	// answered.
	askAll func(ctx context.Context, question []byte) (answers [][]byte, complete bool)
}

// Find returns the client of any sidecar that has the process id id, or nil if there is none. It fails if two sidecars
// have such a client, or if none was found and a sidecar has not answered.
func (a allClients) Find(ctx context.Context, id uint32) (*txn.Peer, error) {
	return a.ask(ctx, clientQuestion{Peer: txn.Peer{ID: id}})
}

// Signal cancels the statement of the client p, or disconnects p if terminate is true. It reports false if p has left.
func (a allClients) Signal(ctx context.Context, p txn.Peer, terminate bool) (bool, error) {
	found, err := a.ask(ctx, clientQuestion{Peer: p, Signal: true, Terminate: terminate})
	return found != nil, err
}

// ask has all sidecars look for the client that q names, and cancel its statement or disconnect it if q says so. It
// returns the client that one of them has found, or nil. It fails if two have found one, or if none has and some
// sidecar has not answered.
func (a allClients) ask(ctx context.Context, q clientQuestion) (found *txn.Peer, _ error) {
	question, _ := json.Marshal(q) // Marshal cannot fail for this type.
	answers, complete := a.askAll(ctx, question)
	for _, encoded := range answers {
		var answer clientAnswer
		switch {
		case json.Unmarshal(encoded, &answer) != nil:
			// That sidecar has no SQL port.
		case answer.Found == nil:
			complete = complete && !answer.Late
		case found != nil:
			return nil, sqlerr.Refuse(sqlerr.NotSupported,
				"Use the driver's own way to cancel, or close the connection.",
				"clients of two sidecars have the id %d", q.ID)
		default:
			found = answer.Found
		}
	}
	if found == nil && !complete {
		return nil, sqlerr.Refuse(sqlerr.NotSupported, "Try again, or use the driver's own way to cancel.",
			"the client with the id %d may be one of a sidecar that has not answered", q.ID)
	}
	return found, nil
}

// answer returns the JSON reply to a request that was sent to all sidecars: to list the clients that hold sessions, to
// pause transactions, or to find a client and perhaps cancel its statement or disconnect it. It returns nil if it
// cannot decode the request. It waits a limited time for the event loops, so it must not run on one.
func (all *engines) answer(question []byte) []byte {
	if string(question) == holdersQuestion {
		encoded, _ := json.Marshal(holdersAnswer{all.holders()}) // Marshal cannot fail for this type.
		return encoded
	}
	var move movepause.Envelope
	if json.Unmarshal(question, &move) == nil && move.Order != nil {
		return all.pauseForMove(move.Order)
	}
	var q clientQuestion
	answer := clientAnswer{Late: true}
	answered := make(chan *txn.Peer, 1)
	if json.Unmarshal(question, &q) != nil {
		return nil
	}
	if e := all.of(q.ID); e.runner.Submit(func() { q.answerOn(e, answered) }) {
		select {
		case found := <-answered:
			answer = clientAnswer{Found: found}
		case <-time.After(signalWait):
		}
	}
	encoded, _ := json.Marshal(answer) // Marshal cannot fail for this type.
	return encoded
}

// answerOn looks in e for the client that q names, and cancels its statement or disconnects it if q says so. It sends
// that client to answered, or nil if there is none. After a cancellation it sends only when the shards have taken the
// cancel request. It must run on the event loop of e.
func (q clientQuestion) answerOn(e *engine, answered chan<- *txn.Peer) {
	c := e.clients[q.ID]
	if c == nil || c.gone() {
		answered <- nil
		return
	}
	switch found := (txn.Peer{ID: c.ID, User: c.User, Connected: c.connected.UnixNano()}); {
	case !q.Signal:
		answered <- &found
	case found != q.Peer:
		answered <- nil
	case q.Terminate:
		c.Disconnect(errTerminated)
		answered <- &found
	default:
		e.counts.Cancels++
		c.cancel(func() { answered <- &found })
	}
}
