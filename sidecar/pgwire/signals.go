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
	// lowestID is far above the ids of released builds, which count from txn.HighestPID.
	lowestID = 1 << 30
	// signalWait is how long a sidecar waits for its loop and the shards. The sidecar that asks waits longer.
	signalWait = 4 * time.Second
)

var errTerminated = sqlerr.Refuse(sqlerr.Shutdown, "", "terminating connection due to administrator command")

// randomID returns what a client may take for its process id: positive as an int4, and such that engines.of finds the
// engine. Being random, it is rarely that of another sidecar's client, or of one that has left.
func randomID(engine, engines int) uint32 {
	n := uint32(engines)
	return (lowestID/n+1+rand.N((math.MaxInt32-lowestID)/n-2))*n + uint32(engine)
}

// clientQuestion travels between sidecars as JSON. It asks for the client with an id, or with Signal has it signalled.
type clientQuestion struct {
	txn.Peer
	Signal    bool `json:"signal,omitempty"`
	Terminate bool `json:"terminate,omitempty"`
}

type clientAnswer struct {
	Found *txn.Peer `json:"found,omitempty"`
	Late  bool      `json:"late,omitempty"` // the sidecar does not know
}

// allClients implements txn.Peers by Deps.AskAll.
type allClients struct {
	askAll func(ctx context.Context, question []byte) (answers [][]byte, complete bool)
}

func (a allClients) Find(ctx context.Context, id uint32) (*txn.Peer, error) {
	return a.ask(ctx, clientQuestion{Peer: txn.Peer{ID: id}})
}

func (a allClients) Signal(ctx context.Context, p txn.Peer, terminate bool) (bool, error) {
	found, err := a.ask(ctx, clientQuestion{Peer: p, Signal: true, Terminate: terminate})
	return found != nil, err
}

func (a allClients) ask(ctx context.Context, q clientQuestion) (found *txn.Peer, _ error) {
	question, _ := json.Marshal(q) // its fields always encode
	answers, complete := a.askAll(ctx, question)
	for _, encoded := range answers {
		var answer clientAnswer
		switch {
		case json.Unmarshal(encoded, &answer) != nil: // it has no SQL port
		case answer.Found == nil:
			complete = complete && !answer.Late
		case found != nil:
			return nil, sqlerr.Refuse(sqlerr.NotSupported, "Use the driver's own way to cancel, or close the connection.",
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

// answer runs on none of the loops.
func (all *engines) answer(question []byte) []byte {
	if string(question) == holdersQuestion {
		encoded, _ := json.Marshal(holdersAnswer{all.holders()}) // its fields always encode
		return encoded
	}
	var move movepause.Envelope
	if json.Unmarshal(question, &move) == nil && move.Order != nil {
		return all.pauseForMove(move.Order)
	}
	var q clientQuestion
	answer, answered := clientAnswer{Late: true}, make(chan *txn.Peer, 1)
	if json.Unmarshal(question, &q) != nil {
		return nil
	}
	if e := all.of(q.ID); e.runner.Submit(func() { q.put(e, answered) }) {
		select {
		case found := <-answered:
			answer = clientAnswer{Found: found}
		case <-time.After(signalWait):
		}
	}
	encoded, _ := json.Marshal(answer) // its fields always encode
	return encoded
}

// put runs on the loop of e. The answer to a request to cancel comes when the shards have taken it.
func (q clientQuestion) put(e *engine, answered chan<- *txn.Peer) {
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
