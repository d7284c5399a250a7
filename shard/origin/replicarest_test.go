package origin

import (
	"testing"

	"ringside/internal/pollrelay"
	"ringside/internal/rig"
)

// followerLayout is the Config.Layout of a sidecar beyond the pollers.
type followerLayout struct{ pollrelay.Lent }

func (followerLayout) HasSeveralShards() bool                { return false }
func (followerLayout) JudgesCode(string) (judges, home bool) { return false, true }

func newFollowerLayout() followerLayout {
	layout := func() pollrelay.Layout { return pollrelay.Layout{Role: pollrelay.Follower} }
	return followerLayout{pollrelay.Lent{Relay: pollrelay.New(pollrelay.Deps{Layout: layout})}}
}

// Guards P3 and P6.
func TestAnIdleFollowerLeavesAReplicaAlone(t *testing.T) {
	t.Parallel()
	r := newReplicated(t, Config{Layout: newFollowerLayout()})
	counter := rig.CountStatements(t, r.standby.DSN())
	r.use(r.primary.DSN(), counter.DSN)
	r.awaitServed()
	rig.Await(t, "the last session closes", func() bool { return counter.Sessions.Load() == 0 })
	before := r.replica()
	if before.Fault != "" {
		t.Errorf("at rest the replica has the fault %q", before.Fault)
	}
	if r.change(); r.replica().Loads != before.Loads {
		t.Errorf("a load has tried the replica before a new poll: %+v", r.replica())
	}
	r.awaitServed()
}
