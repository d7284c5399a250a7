package pgwire

import (
	"testing"
	"time"

	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan/point"
	"ringside/shard"
)

func TestADescriptionLastsOneSecondAndOneView(t *testing.T) {
	asked := time.Unix(1000, 0)
	known := description{Description: &point.Description{}, asked: asked, epoch: 7}
	for name, c := range map[string]struct {
		description
		epoch      uint64
		age        time.Duration
		valid, due bool
	}{
		"new":          {known, 7, 0, true, false},
		"nearly over":  {known, 7, time.Second - 1, true, true},
		"over":         {known, 7, time.Second, false, true},
		"another view": {known, 8, 0, false, true},
		"no answer":    {description{asked: asked, epoch: 7}, 7, 0, false, true},
	} {
		if valid, due := c.freshness(c.epoch, asked.Add(c.age)); valid != c.valid || due != c.due {
			t.Errorf("%s: valid %v and due %v", name, valid, due)
		}
	}
}

// silentShards have never confirmed a view.
type silentShards struct{ Shards }

func (silentShards) Confirmation(string) *shard.Confirmation { return &shard.Confirmation{} }

func TestNoDescriptionCountsWithoutAConfirmedView(t *testing.T) {
	e := &engine{}
	e.cfg.ViewTTL, e.deps.Shards = time.Second, silentShards{}
	r := cachedRead{w: &worker{e: e}}
	if d, err := r.description(&exec.Statement{}, nil, nil, "s1"); err != nil || d.Refusal == "" {
		t.Errorf("got %+v and %v, want a refusal", d, err)
	}
}
