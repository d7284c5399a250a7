package compat

import (
	"testing"

	"ringside/internal/local/localcluster"
	"ringside/internal/rig"
)

// On one shard, a release has recorded a reference table with a dot in its name, and has given it no triggers. The
// present build serves it, and ends that record at the rename that every command asks for.
func TestAReleasesReferenceTableWithADotCanBeRenamed(t *testing.T) {
	rig.Soak(t)
	forEachRelease(t, newest, func(t *testing.T, release, present *build) {
		c := &cluster{catalog: true, format: release.format}
		c.Cluster = rig.StartDemo(t, func(o *localcluster.Options) {
			o.Binary, o.Caches, o.Shards, o.Sidecars, o.Rows = release.binary, 1, 1, 1, loadedUsers
			o.Endpoint = &localcluster.Endpoint{}
		})
		s := c.First()
		awaitServers(t, s)
		query(t, s.DSN(), `create table public."a.b" (id int primary key)`)
		c.change(t, release, s, "table", "reference", `public."a.b"`)
		stop(t, s)
		c.start(t, present, s)
		c.awaitSchemaAbove(t, release.schema)
		settle(t, s)

		query(t, s.DSN(), `insert into public."a.b" values (1)`)
		c.ask(t, present, s, "table", "detach", `public."a.b"`).Fails("has a dot", "rename it")
		query(t, s.DSN(), `alter table public."a.b" rename to a_b`)
		c.change(t, present, s, "table", "reference", "a_b")
		records := recordsOf(t, s)
		if !records["public.a_b is reference"] || records["public.a.b is reference"] {
			t.Errorf("the records are %q", records.without(nil))
		}
	})
}
