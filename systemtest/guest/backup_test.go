package guest

import (
	"testing"

	"ringside/internal/rig"
)

// Guards P9: a role that could dump the database before the first start can still do so.
func TestBackupsGoOnWorking(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := prepare(t, plan{schema: counters, keyspaces: []string{keyspace("counter", "counter:{id:int}", "counters")}})
	d := c.databases[0]
	d.exec("grant select on all tables in schema public to " + d.Other)
	dump := func() {
		t.Helper()
		rig.Command{}.Run(t, c.server.Program(t, "pg_dump"), d.OtherDSN).Succeeds()
	}
	dump()
	c.first().MustStart()
	c.first().MustRun("table", "shard", "counters", "--by", "id", "--wait")
	dump()

	// A role named ringside may have created tables of the application in that schema.
	d.exec("create table ringside.salaries (id serial primary key)")
	c.first().MustStop()
	c.first().MustStart()
	const readable = `select (has_table_privilege($1, 'ringside.salaries', 'select')
		or has_sequence_privilege($1, 'ringside.salaries_id_seq', 'select'))::text`
	if d.query(readable, d.Other) != "false" {
		t.Errorf("role %s was given a table of the application", d.Other)
	}
}
