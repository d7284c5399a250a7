package mover

import (
	"testing"

	"ringside/internal/rig"
	"ringside/shard/catalog"
)

// A collation of one name may sort texts otherwise on each shard's system. Pages of rows are the same rows on both all
// the same.
func TestShardsThatSortTextsDifferently(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	r := newFixture(t, 0)
	r.exec("s1", `create collation local from "C"`)
	r.exec("s2", `create collation local from "und-x-icu"`)
	for name := range r.dsn {
		r.exec(name, `create table names (tenant text, name text collate local, n int, primary key (tenant, name))`)
		r.exec(name, `select ringside.attach('names', 'tenant')`)
	}
	r.exec("s1", `insert into names select 'big', case n % 3 when 0 then 'a' when 1 then 'B' else 'ü' end || n, n from generate_series(1, 5000) n`)
	r.start(r.mover("a", nil))
	id := r.request("s1", "s2", []uint16{vnodeOf("big")}, 1)
	if p := r.await(id)[0]; p.State != catalog.PartDone || p.Copied != 5000 {
		t.Errorf("%s, %d rows copied: %s", p.State, p.Copied, p.Why)
	}
	if n := r.text("s2", `select count(*)::text from names`); n != "5000" {
		t.Errorf("%s rows have arrived", n)
	}
	r.check()
}
