package schemas

import (
	"testing"
	"time"

	"ringside/internal/schema"
)

func TestWhenAShardIsComparedAgain(t *testing.T) {
	now := time.Now()
	fresh := schema.Polled{Stamps: schema.Stamps{Whole: "a"}, Freshness: schema.FreshnessOf(now, now, time.Second)}
	old, young := now.Add(-time.Hour), now.Add(-minInterval/2)
	for _, c := range []struct {
		name   string
		check  variantCheck
		polled schema.Polled
		holds  bool
	}{
		{"there was no check", variantCheck{load: 1, polled: "a"}, fresh, false},
		{"the polls confirm it", variantCheck{began: old, load: 1, polled: "a"}, fresh, true},
		{"they tell of a change", variantCheck{began: young, load: 1, polled: "b"}, fresh, false},
		{"the schema was loaded since", variantCheck{began: young, polled: "a"}, fresh, false},
		{"no polls, young", variantCheck{began: young, load: 1}, schema.Polled{}, true},
		{"no polls, old", variantCheck{began: old, load: 1}, schema.Polled{}, false},
		{"it has just failed", variantCheck{began: young, failed: true}, fresh, true},
		{"it has failed earlier", variantCheck{began: old, load: 1, polled: "a", failed: true}, fresh, false},
	} {
		if got := c.check.holds(1, c.polled, now); got != c.holds {
			t.Errorf("%s: holds = %t", c.name, got)
		}
	}
}
