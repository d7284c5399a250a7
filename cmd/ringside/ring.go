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
	return display.WriteTables(env.stdout, cacheTable(ring.Caches, status), databaseTable(ring.Databases),
		shardTable(ring.Shards, status), overrides)
}

func cacheTable(caches []admin.RingCache, status admin.Status) *display.Table {
	heading := []string{"CACHE", "ADDRESS", "STATE", "WEIGHT", "VNODES", "SHARE"}
	if len(caches) == 0 || caches[0].PlainKeys == "" { // format 1 has no modes
		t := display.NewTable(heading...)
		for _, s := range caches {
			t.Add(s.Name, s.Addr, status.CacheState(s.Name, string(s.State)), s.Weight, s.Vnodes, display.Percent(s.Share))
		}
		return t
	}
	t := display.NewTable(append(heading, "PLAIN KEYS")...)
	for _, s := range caches {
		mode := string(s.PlainKeys)
		if s.Mode == topology.Auto {
			mode += " (auto)"
		}
		t.Add(s.Name, s.Addr, status.CacheState(s.Name, string(s.State)), s.Weight, s.Vnodes, display.Percent(s.Share), mode)
	}
	return t
}

func shardTable(shards []admin.RingShard, status admin.Status) *display.Table {
	t := display.NewTable("SHARD", "STATE", "WEIGHT", "VNODES", "SHARE")
	for _, s := range shards {
		t.Add(s.Name, status.ShardState(s.Name, string(s.State)), s.Weight, s.Vnodes, display.Percent(s.Share))
	}
	return t
}
