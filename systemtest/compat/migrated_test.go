package compat

import (
	"strings"
	"testing"

	"ringside/internal/rig"
)

// A release has kept no record of the keyspaces that it served.
func TestANewPodStartsAfterAMigrationUnderTheRelease(t *testing.T) {
	rig.Soak(t)
	forEachRelease(t, releases, startAfterMigration)
}

func startAfterMigration(t *testing.T, release, present *build) {
	c, old := newCluster(t, release, true)
	stop(t, old)
	migrate := func(statement string) {
		for _, shard := range c.Shards {
			query(t, shard.DSN(), statement)
		}
	}
	migrate("alter table public.orders rename to purchases")
	s := c.add(t, present)
	c.loaded().check(t, s)
	if status := c.ask(t, present, s, "status").Stdout; !strings.Contains(status, "keyspace order cannot use") {
		t.Errorf("status does not name the keyspace:\n%s", status)
	}
	migrate("alter table public.purchases rename to orders")
	s.AwaitReply(rig.NilReply, "GET", "order:acme:1") // once the sidecar has noticed the table
}
