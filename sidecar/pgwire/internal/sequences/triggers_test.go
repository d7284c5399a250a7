package sequences

import (
	"testing"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
)

// A connection that writes ever new tables keeps only those that exist, whatever they are called by now.
func TestDroppedTablesAreForgotten(t *testing.T) {
	const lasting, last = 1, 100
	var v lastValues
	v.putAllocated(people, 1, true)
	write := func(table string, relations ...pgcatalog.Relation) {
		v.beginWrites(bind.NewSchema(pgcatalog.Snapshot{Relations: relations}, nil), []string{"public." + table})
		v.endWrites()
	}
	table := func(oid uint32, name string) pgcatalog.Relation {
		return pgcatalog.Relation{OID: oid, Schema: "public", Name: name, Kind: "r"}
	}
	write("kept", table(lasting, "kept"))
	for oid := uint32(lasting + 1); oid <= last; oid++ {
		write("scratch", table(lasting, "renamed"), table(oid, "scratch"))
	}
	if got, want := triggerArguments(v.written), `'{1,100}', '{"",""}'`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
