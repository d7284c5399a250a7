package peers

import (
	"testing"
	"time"

	"ringside/shard"
)

func TestExpiredRowsAreServedOnlyByARecentVerdict(t *testing.T) {
	now := time.Now()
	own, other := []*shard.Confirmation{{}}, []*shard.Confirmation{{}}
	for _, c := range []struct {
		name       string
		verdict    *verdict
		expiredFor time.Duration
		refused    bool
	}{
		{"the first round is under way", nil, 900 * time.Millisecond, false},
		{"the first round is late", nil, 1100 * time.Millisecond, true},
		{"the first round has found a split", &verdict{asked: now, cutOff: own}, 300 * time.Millisecond, true},
		{"the shard is down", &verdict{asked: now, down: own}, time.Hour, false},
		{"a slow round is under way", &verdict{asked: now.Add(-1900 * time.Millisecond), down: own}, time.Hour, false},
		{"the next round is late", &verdict{asked: now.Add(-3 * time.Second), down: own}, time.Hour, true},
		{"another shard is down", &verdict{asked: now, down: other}, time.Hour, true},
		{"another shard is cut off", &verdict{asked: now, down: own, cutOff: other}, time.Hour, false},
	} {
		if got := c.verdict.refuses(own[0], now.Add(-c.expiredFor), now); got != c.refused {
			t.Errorf("%s: refused is %v, want %v", c.name, got, c.refused)
		}
	}
}
