package txn

import (
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/internal/sql/plan"
	"ringside/shard"
	"ringside/sidecar/pgwire/internal/scripted"
	"ringside/sidecar/topology"
)

// polledShards is what a sidecar has last heard of its shards.
type polledShards struct {
	Shards
	confirmations map[string]*shard.Confirmation
	inDoubt       string
}

func (p *polledShards) Confirmation(name string) *shard.Confirmation { return p.confirmations[name] }
func (p *polledShards) InDoubt(name string) bool                     { return name == p.inDoubt }

// Guards P10 for the copies of reference tables on s2.
func TestACopyIsReadOnlyIfItHasAllCommits(t *testing.T) {
	const viewTTL = time.Hour
	loop := scripted.NewLoop(t)
	for name, test := range map[string]struct {
		step                    topology.TableStep
		inDoubt, expired, ahead string // each names a shard
		trusted                 bool
	}{
		"at rest":                          {trusted: true},
		"a commit is left half done":       {inDoubt: "s2"},
		"the copies are being repaired":    {step: topology.TableReplicating},
		"the home shard has not confirmed": {expired: "s1"},
		"the shard has not confirmed":      {expired: "s2"},
		"the home shard has a later epoch": {ahead: "s1"},
	} {
		tx := transactionOn(t, topology.Format3, false, plan.Modes{}, "s1", "s2")
		content := tx.m.topology().Content()
		content.Epoch++
		table := topology.Table{Name: "public.prices", Kind: topology.ReferenceTable, Flush: 1, Step: test.step, Begun: 1}
		content.Tables = []topology.Table{table}
		routedUnder, err := topology.New(content)
		rig.Must(t, err)
		tx.m.deps.Topology.Publish(routedUnder)

		polled := &polledShards{confirmations: map[string]*shard.Confirmation{"s1": {}, "s2": {}}, inDoubt: test.inDoubt}
		for shardName, confirmation := range polled.confirmations {
			view, asked := shard.View{Epoch: routedUnder.Epoch}, time.Now()
			if shardName == test.ahead {
				view.Epoch++
			}
			if shardName == test.expired {
				asked = asked.Add(-2 * viewTTL)
			}
			confirmation.Confirm(view, asked, nil)
		}
		tx.m.cfg.ViewTTL, tx.m.deps.Shards, tx.m.deps.Runner = viewTTL, polled, loop.Runner
		loop.Do(func() {
			if got := (&Router{c: tx.c}).trustsCopies(routedUnder, "s2"); got != test.trusted {
				t.Errorf("%s: the copies are trusted: %v", name, got)
			}
		})
	}
}
