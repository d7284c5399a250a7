package rows

import (
	"errors"
	"testing"

	"ringside/shard/origin"
)

// A decision that is deleted too early has its prepared branches rolled back.
func TestADecisionOutlivesItsBranches(t *testing.T) {
	t.Parallel()
	now := newRowCluster(t, 2).Now
	of := func(id string) []origin.PreparedBranch {
		return []origin.PreparedBranch{{Name: origin.BranchName{ID: id}}}
	}
	for _, c := range []struct {
		name, shard string
		epoch       uint64
		prepared    []origin.PreparedBranch
		err         error
		want        bool
	}{
		{name: "committed", shard: "s2", prepared: of("another")},
		{name: "prepared", shard: "s2", prepared: of("this"), want: true},
		{name: "the shard does not answer", shard: "s2", err: errors.New("down"), want: true},
		{name: "the shard is not known yet", shard: "s3", epoch: now.Epoch + 1, want: true},
		{name: "the shard is removed", shard: "s3", epoch: now.Epoch},
	} {
		d := origin.Decision{ID: "this", Epoch: c.epoch, Branches: []origin.BranchChanges{{Shard: "s1"}, {Shard: c.shard}}}
		on := func(string) ([]origin.PreparedBranch, error) { return c.prepared, c.err }
		if got := mayBePrepared(now, d, on); got != c.want {
			t.Errorf("%s: got %t", c.name, got)
		}
	}
}
