package main

import (
	"context"
	"time"

	"ringside/cmd/ringside/internal/adminclient"
	"ringside/internal/display"
)

type nodesCmd struct{ queryFlags }

func (c *nodesCmd) Run(ctx context.Context, env *environment, client *adminclient.Client) error {
	if c.JSON {
		nodes, err := client.RawNodes(ctx)
		if err != nil {
			return err
		}
		return encodeJSON(env.stdout, nodes)
	}
	members, err := client.Members(ctx)
	if err != nil {
		return err
	}
	ring, err := client.Ring(ctx)
	if err != nil {
		return err
	}
	pools, err := client.Pools(ctx)
	if err != nil {
		return err
	}
	progress, err := client.Progress(ctx)
	if err != nil {
		return err
	}
	sidecars := display.NewTable("SIDECAR", "STATE", "REDIS", "ADMIN", "GOSSIP", "VERSION", "EPOCH", "DIGEST", "KEYSPACES")
	for _, m := range members.Value.Members {
		name := m.Name
		if m.Self {
			name += " *" // the one that answers
		}
		sidecars.Add(name, m.State, m.Redis, m.Admin, m.Addr, m.Version, m.Epoch, m.Digest, m.Keyspaces)
	}
	connections := display.NewTable("CONNECTIONS TO", "STATE", "LIMIT", "IN USE", "IDLE", "WAITING", "MAX WAIT",
		"SERVED", "REFUSED", "DIAGNOSIS", "LAST ERROR")
	replicas := display.NewTable("REPLICA", "IN USE", "IDLE", "SERVED", "BEHIND", "FAILED", "LAST ERROR")
	blockers := display.NewTable("BLOCKER ON", "PID", "USER", "APPLICATION", "TRANSACTION AGE")
	for _, p := range pools.Value.Shards {
		oldest := time.Duration(p.OldestWaitMS) * time.Millisecond
		connections.Add(p.Name, p.State, p.Limit, p.InUse, p.Idle, p.Waiting, oldest, p.Served, p.Shed, p.Diagnosis, display.OneLine(p.LastError))
		if b := p.Blocker; b != nil {
			blockers.Add(p.Name, b.PID, b.User, b.Application, seconds(b.Seconds))
		}
		for _, r := range p.Replicas {
			replicas.Add(r.Name, r.InUse, r.Idle, r.Served, r.Behind, r.Failed, display.OneLine(r.LastError))
		}
	}
	problems := messageTable("PROBLEM", progress.Value.Problems)
	status := knownProblems(ctx, client)
	return display.WriteTables(env.stdout, sidecars, cacheTable(ring.Value, status),
		databaseTable(ring.Value.Databases), shardTable(ring.Value.Shards, status), connections, replicas, blockers, problems)
}

func messageTable(heading string, messages []string) *display.Table {
	t := display.NewTable(heading)
	for _, message := range messages {
		t.Add(display.OneLine(message))
	}
	return t
}
