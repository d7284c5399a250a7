package rows

import (
	"testing"
	"time"
)

func TestFreezeWait(t *testing.T) {
	type step struct {
		epoch    uint64
		at, left time.Duration
	}
	for name, steps := range map[string][]step{
		"a stuck shard":        {{7, 0, 5}, {7, 3, 2}, {7, 5, 0}},
		"an unknown view":      {{0, 0, 5}, {0, 5, 0}},
		"a promotion":          {{7, 0, 5}, {8, 3, 5}, {900, 6, 5}, {900, 9, 2}},
		"a shard that lags":    {{8, 0, 5}, {7, 1, 4}, {8, 2, 3}},
		"flushes with no stop": {{7, 0, 5}, {8, 2, 5}, {9, 4, 5}, {10, 6, 3}, {11, 9, 0}},
	} {
		wait, began := freezeWait{limit: 5}, time.Now()
		for _, s := range steps {
			if got := wait.left(s.epoch, began.Add(s.at)); got != s.left {
				t.Errorf("%s: %v left, want %+v", name, got, s)
			}
		}
	}
}
