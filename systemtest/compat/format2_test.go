package compat

import (
	"fmt"
	"testing"

	"ringside/internal/rig"
)

// nearLease is long enough for a busy machine to answer from memory.
const nearLease = "50ms"

// format2State is what a release of format 2 stores besides the keys of a dataset: the records of a whole database and
// of the near cache and, with shards, a ledger. For a release of format 1 it is empty, and its methods do nothing.
type format2State struct {
	records set
	ledger  *ledger // nil: there is no SQL endpoint
}

// storeFormat2 has a release turn on what format 2 offers. No configuration file asks for any of it, so another build
// must learn of it from what is stored.
func (c *cluster) storeFormat2(t *testing.T, release *build, s *rig.Sidecar) (f format2State) {
	t.Helper()
	if c.format < 2 {
		return f
	}
	c.change(t, release, s, "database", "move", "1", "--to", "c1")
	c.change(t, release, s, "near", "set", "near:", nearLease)
	f.records = set{"database 1 is whole": true, "near: is on with " + nearLease: true}
	if c.catalog {
		f.ledger = newLedger(t, c.shardDSNs)
		c.change(t, release, s, "table", "reference", "plans")
		c.change(t, release, s, "table", "shard", "accounts", "--by", "id")
		c.change(t, release, s, "near", "set", "user", nearLease)
		if c.format >= 3 { // the ledger's join is then a cached result
			c.change(t, release, s, "table", "cache", "accounts", "plans")
		}
		f.records["user is on with "+nearLease] = true
		f.records["public.plans is reference"] = true
		f.records["public.accounts is sharded"] = true
	}
	settle(t, s)
	f.write(t, s)
	return f
}

// write commits to the ledger through a sidecar.
func (f format2State) write(t *testing.T, s *rig.Sidecar) {
	t.Helper()
	if f.ledger != nil {
		f.ledger.write(t, s)
	}
}

// check fails unless each sidecar has the records and reads the ledger's last commit.
func (f format2State) check(t *testing.T, sidecars ...*rig.Sidecar) {
	t.Helper()
	if f.records == nil {
		return
	}
	for _, s := range sidecars {
		if got := recordsOf(t, s); len(f.records.without(got)) > 0 {
			t.Fatalf("%s has the records %q, without %q", s.Name, got.without(nil), f.records.without(got))
		}
		if f.ledger != nil {
			f.ledger.check(t, s)
		}
	}
}

func recordsOf(t *testing.T, s *rig.Sidecar) set {
	t.Helper()
	records := set{}
	topology := rig.Decode[struct {
		Databases []struct{ Number int }
		Tables    []struct{ Name, Kind string }
	}](t, s.Page("/topology"))
	for _, database := range topology.Databases {
		records[fmt.Sprintf("database %d is whole", database.Number)] = true
	}
	for _, table := range topology.Tables {
		records[table.Name+" is "+table.Kind] = true
	}
	type near struct {
		Keyspace, Prefix, State string
		Lease                   float64 `json:"lease_ms"`
	}
	for _, r := range rig.Decode[struct{ Records []near }](t, s.Page("/near")).Records {
		records[fmt.Sprintf("%s is %s with %vms", r.Keyspace+r.Prefix, r.State, r.Lease)] = true
	}
	return records
}
