package compat

import (
	"testing"

	"ringside/internal/rig"
)

// A release has accepted a reference table with a dot in its name, which then kept all rows from moving. The present
// build names the cause, and moves rows once the table is renamed.
func TestAReleasesReferenceTableWithADotCanBeRenamed(t *testing.T) {
	rig.Soak(t)
	forEachRelease(t, newest, func(t *testing.T, release, present *build) {
		c, s := newCluster(t, release, true)
		onShards := func(statement string) {
			for _, dsn := range c.shardDSNs {
				query(t, dsn, statement)
			}
		}
		onShards(`create table public."a.b" (id int primary key)`)
		query(t, c.shardDSNs[0], `insert into public."a.b" values (1)`)
		c.change(t, release, s, "table", "reference", `public."a.b"`)
		stop(t, s)
		c.start(t, present, s)
		c.awaitSchemaAbove(t, release.schema)
		settle(t, s)

		c.ask(t, present, s, "override", "set", "tenant1", otherShard(t, s, "tenant1"), "--wait").Fails("has a dot")
		query(t, s.DSN(), `alter table public."a.b" rename to a_b`)
		settle(t, s)
		c.moveTenant(t, present, s, "tenant1")
		if records := recordsOf(t, s); !records["public.a_b is reference"] {
			t.Errorf("the records are %q", records.without(nil))
		}
	})
}
