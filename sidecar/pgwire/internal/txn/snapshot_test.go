package txn

import (
	"testing"

	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/sidecar/topology"
)

// transactionOn returns a transaction block that has no sessions, and no pool to take them from.
func transactionOn(t *testing.T, format int, consistent bool, modes plan.Modes, shards ...string) *Transaction {
	var servers []topology.Shard
	for _, name := range shards {
		servers = append(servers, topology.Shard{Name: name, DSN: "postgres://127.0.0.1:1/" + name, Weight: 1, MaxConnections: 8})
	}
	first, err := topology.Bootstrap([]topology.Cache{{Name: "c1", Addr: "127.0.0.1:1", Weight: 1}}, servers)
	if err != nil {
		t.Fatal(err)
	}
	content := first.Content()
	if format > topology.Format1 {
		content.Format, content.ID = format, topology.NewID()
	}
	if first, err = topology.New(content); err != nil {
		t.Fatal(err)
	}
	m := &Manager{cfg: Config{ConsistentReads: consistent}, deps: Deps{Topology: &topology.Holder{}}}
	m.deps.Topology.Publish(first)
	return &Transaction{m: m, c: &Client{m: m, batch: &Batch{}}, explicit: true, modes: modes}
}

func TestATransactionThatNeedsNoBarrierPaysNothing(t *testing.T) {
	repeatable, st := plan.Modes{Isolation: plan.HigherIsolation}, &plan.Statement{}
	readOnly := plan.Modes{Access: plan.ReadOnly}
	for name, tx := range map[string]*Transaction{
		"READ COMMITTED":        transactionOn(t, topology.Format3, true, readOnly, "s1", "s2"),
		"one shard":             transactionOn(t, topology.Format3, true, repeatable.With(readOnly), "s1"),
		"one shard in format 2": transactionOn(t, topology.Format2, true, repeatable, "s1"),
	} {
		var err error
		allocations := testing.AllocsPerRun(10, func() {
			tx.snapshot = commonSnapshot{}
			if err = tx.shareSnapshot(st, exec.Placement{Shard: "s1"}); err == nil {
				err = tx.snapshot.admit("s1", tx.m.topology())
			}
		})
		if allocations != 0 || err != nil {
			t.Errorf("%s: %v allocations, %v", name, allocations, err)
		}
	}
}
