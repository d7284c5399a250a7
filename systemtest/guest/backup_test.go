package guest

import (
	"os/exec"
	"testing"
)

// Guards P9: a role that could dump the database before the first start can still do so.
func TestBackupsGoOnWorking(t *testing.T) {
	t.Parallel()
	c := prepare(t, plan{schema: counters, keyspaces: []string{keyspace("counter", "counter:{id:int}", "counters")}})
	d := c.databases[0]
	d.exec("grant select on all tables in schema public to " + d.Other)
	dump := func(when string) {
		t.Helper()
		if out, err := exec.CommandContext(t.Context(), c.server.Program(t, "pg_dump"), "-f", "/dev/null", "--no-sync",
			d.OtherDSN).CombinedOutput(); err != nil {
			t.Fatalf("pg_dump %s: %v\n%s", when, err, out)
		}
	}
	dump("before the first start")
	c.first().start()
	c.first().mustRun("table", "shard", "counters", "--by", "id", "--wait")
	dump("with ringside")

	// A role named ringside may have created tables of the application in that schema.
	d.exec("create table ringside.salaries (id serial primary key)")
	c.must(c.first().Stop())
	c.first().start()
	const readable = `select (has_table_privilege($1, 'ringside.salaries', 'select')
		or has_sequence_privilege($1, 'ringside.salaries_id_seq', 'select'))::text`
	if d.query(readable, d.Other) != "false" {
		t.Errorf("role %s was given a table of the application", d.Other)
	}
}
