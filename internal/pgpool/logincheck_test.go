package pgpool

import (
	"testing"
	"time"

	"ringside/internal/local/realpg"
	"ringside/internal/rig"
)

func TestALoginIsUnchangedUntilItsRoleChanges(t *testing.T) {
	owned := rig.Postgres(t).OwnedDatabase(t, realpg.OwnedOptions{})
	db := &database{t: t, conn: connect(t, owned.SuperuserDSN)}
	e := newEndpoint(t, owned.DSN, Config{})
	e.probe(Usage{Wanted: 1})
	last := e.Clients().CheckLogin(t.Context(), Login{User: owned.Other})
	last.at = last.at.Add(time.Hour) // another test may have reloaded the server's configuration just now
	if !e.Clients().Unchanged(t.Context(), owned.Other, last) {
		t.Fatalf("%+v has changed", last)
	}
	const marked = `select count(*) from pg_stat_activity where usename = $1 and starts_with(query, $2)`
	if n := db.count(marked, owned.Owner, NoSlotYet); n != 0 {
		t.Errorf("%d sessions of the pool look as if they had no slot", n)
	}
	db.exec(`alter role ` + owned.Other + ` set work_mem = '5MB'`)
	if e.Clients().Unchanged(t.Context(), owned.Other, last) {
		t.Error("a new default of the role is no change")
	}
}
