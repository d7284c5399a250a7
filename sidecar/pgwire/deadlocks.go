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

// holdersQuestion asks a sidecar for a holdersAnswer. A released build answers that it has no such client.
const holdersQuestion = `{"holders":true}`

type holdersAnswer struct {
	Holders []deadlock.Client `json:"holders"`
}

// lockView implements deadlock.Cluster. Its methods run on none of the loops.
type lockView struct {
	engines *engines
	deps    Deps
}

func (v lockView) Shards() []string {
	return each.Map(v.deps.Topology.Current().Shards, func(shard topology.Shard) string { return shard.Name })
}

func (v lockView) Query(ctx context.Context, shard, sql string) ([]byte, error) {
	if v.deps.ReadCatalogs == nil {
		return nil, errors.New("the SQL port has no Deps.ReadCatalogs")
	}
	return v.deps.ReadCatalogs(ctx, shard, sql)
}

func (v lockView) OwnClients() []deadlock.Client { return v.engines.holders() }

func (v lockView) AllClients(ctx context.Context) (all []deadlock.Client) {
	answers, _ := v.deps.AskAll(ctx, []byte(holdersQuestion)) // the search knows the sessions that no answer has
	for _, encoded := range answers {
		var answer holdersAnswer
		if json.Unmarshal(encoded, &answer) == nil {
			all = append(all, answer.Holders...)
		}
	}
	return all
}

func (v lockView) Break(described deadlock.Client, cycle *deadlock.Cycle) {
	e := v.engines.of(described.ID)
	e.runner.Submit(func() {
		if c := e.clients[described.ID]; c != nil {
			c.Break(described, cycle)
		}
	})
}

// holders returns the clients that hold sessions, or none if a loop is late.
func (all *engines) holders() []deadlock.Client {
	byLoop, _ := gather(all, func(e *engine) []deadlock.Client { return e.txns.LockWaits.Clients() })
	return slices.Concat(byLoop...)
}
