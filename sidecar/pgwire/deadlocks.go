package pgwire

import (
	"context"
	"encoding/json"
	"errors"
	"slices"

	"ringside/internal/each"
	"ringside/sidecar/pgwire/internal/deadlock"
	"ringside/sidecar/topology"
)

// holdersQuestion asks a sidecar, by Deps.AskAll, for its clients that hold sessions. The sidecar replies with a
// holdersAnswer. Release 0.3.0 takes the question for a clientQuestion, and answers that it has no such client.
const holdersQuestion = `{"holders":true}`

// holdersAnswer is a sidecar's reply to holdersQuestion.
type holdersAnswer struct {
	// Holders are the sidecar's clients that hold sessions on shards.
	Holders []deadlock.Client `json:"holders"`
}

// lockView gives the deadlock detector access to the shards, and to the clients of all sidecars. It implements
// deadlock.Cluster. Its methods may wait, so they must not run on an event loop.
type lockView struct {
	// engines are the event loops that have this sidecar's clients.
	engines *engines
	// deps supplies the topology, and the ways to ask the shards and the other sidecars.
	deps Deps
}

// Shards returns the names of all shards in the present topology.
func (v lockView) Shards() []string {
	return each.Map(v.deps.Topology.Current().Shards, func(shard topology.Shard) string { return shard.Name })
}

// Query runs a query of a shard's system catalogs, and returns its one value.
func (v lockView) Query(ctx context.Context, shard, sql string) ([]byte, error) {
	if v.deps.ReadCatalogs == nil {
		return nil, errors.New("the SQL port has no Deps.ReadCatalogs")
	}
	return v.deps.ReadCatalogs(ctx, shard, sql)
}

// OwnClients returns this sidecar's clients that hold sessions, or none if an event loop does not answer in time.
func (v lockView) OwnClients() []deadlock.Client { return v.engines.holders() }

// AllClients returns the clients that hold sessions, of all sidecars that answer, this one included.
func (v lockView) AllClients(ctx context.Context) (all []deadlock.Client) {
	// The answers need not be complete, since the detector allows for sessions that appear in none of them.
	answers, _ := v.deps.AskAll(ctx, []byte(holdersQuestion))
	for _, encoded := range answers {
		var answer holdersAnswer
		if json.Unmarshal(encoded, &answer) == nil {
			all = append(all, answer.Holders...)
		}
	}
	return all
}

// Break cancels the statement by which the described client of this sidecar waits in cycle, a deadlock. It cancels
// nothing if the client has left or made progress since, or if the cycle may yet end by itself. Break does not wait for
// the client's event loop.
func (v lockView) Break(described deadlock.Client, cycle *deadlock.Cycle) {
	e := v.engines.of(described.ID)
	e.runner.Submit(func() {
		if c := e.clients[described.ID]; c != nil {
			c.BreakDeadlock(described, cycle)
		}
	})
}

// holders returns the clients of all event loops that hold sessions. It returns none if a loop does not answer in time.
func (all *engines) holders() []deadlock.Client {
	byLoop, _ := gather(all, func(e *engine) []deadlock.Client { return e.txns.LockWaits.Clients() })
	return slices.Concat(byLoop...)
}
