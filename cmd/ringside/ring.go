package main

import (
	"context"
	"fmt"

	"ringside/cmd/ringside/internal/adminclient"
	"ringside/internal/display"
	"ringside/sidecar/admin"
	"ringside/sidecar/topology"
)

type ringCmd struct{ queryFlags }

func (c *ringCmd) Run(ctx context.Context, env *environment, client *adminclient.Client) error {
	answer, err := client.Ring(ctx)
	if c.JSON && answer.JSON != nil {
		return writeJSON(env.stdout, answer.JSON)
	}
	if err != nil {
		return err
	}
	ring := answer.Value
	if _, err := fmt.Fprintf(env.stdout, "epoch %d, %d vnodes\n\n", ring.Epoch, ring.Vnodes); err != nil {
		return err
	}
	overrides := display.NewTable("OVERRIDE", "SHARD")
	for _, o := range ring.Overrides {
		overrides.Add(o.ShardKey, o.Shard)
	}
	status := knownProblems(ctx, client)
	return display.WriteTables(env.stdout, cacheTable(ring, status), databaseTable(ring.Databases),
		shardTable(ring.Shards, status), overrides)
}

func cacheTable(ring adminclient.Ring, status admin.Status) *display.Table {
	hasModes := len(ring.Caches) > 0 && ring.Caches[0].PlainKeys != "" // format 1 has none
	plainApart := len(ring.PlainShares) > 0 && len(ring.PlainShares) == len(ring.Caches)
	heading := []string{"CACHE", "ADDRESS", "STATE", "WEIGHT", "VNODES"}
	if plainApart {
		heading = append(heading, "ROW SHARE", "PLAIN SHARE")
	} else {
		heading = append(heading, "SHARE")
	}
	if hasModes {
		heading = append(heading, "PLAIN KEYS")
	}
	t := display.NewTable(heading...)
	for i, s := range ring.Caches {
		cells := []any{s.Name, s.Addr, status.CacheState(s.Name, string(s.State)), s.Weight, s.Vnodes, display.Percent(s.Share)}
		if plainApart {
			cells = append(cells, display.Percent(ring.PlainShares[i].Share))
		}
		if hasModes {
			cells = append(cells, describeMode(s))
		}
		t.Add(cells...)
	}
	return t
}

func describeMode(s admin.RingCache) string {
	if s.Mode == topology.Auto {
		return string(s.PlainKeys) + " (auto)"
	}
	return string(s.PlainKeys)
}

func shardTable(shards []admin.RingShard, status admin.Status) *display.Table {
	t := display.NewTable("SHARD", "STATE", "WEIGHT", "VNODES", "SHARE")
	for _, s := range shards {
		t.Add(s.Name, status.ShardState(s.Name, string(s.State)), s.Weight, s.Vnodes, display.Percent(s.Share))
	}
	return t
}
