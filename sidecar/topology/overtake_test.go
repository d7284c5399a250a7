package topology

import "testing"

func TestWhatARingDigestCovers(t *testing.T) {
	for name, test := range map[string]struct {
		change func(c *Cache)
		same   bool
	}{
		"a restart":         {func(c *Cache) { c.RunID, c.Gen = "other", 9 }, true},
		"a failure":         {func(c *Cache) { c.State = Down }, true},
		"a return":          {func(c *Cache) { c.State = Joining }, true},
		"another mode":      {func(c *Cache) { c.PlainKeys = Disposable }, true},
		"another name":      {func(c *Cache) { c.Name = "c9" }, false},
		"another address":   {func(c *Cache) { c.Addr = "h9:1" }, false},
		"another weight":    {func(c *Cache) { c.Weight = 2 }, false},
		"a drain":           {func(c *Cache) { c.State = Draining }, false},
		"it has not joined": {func(c *Cache) { c.State, c.Gen = Joining, 0 }, false},
	} {
		changed := threeServers()
		test.change(&changed[0])
		changed[0], changed[2] = changed[2], changed[0]
		if same := RingDigest(changed) == RingDigest(threeServers()); same != test.same {
			t.Errorf("%s: same digest: %v, want %v", name, same, test.same)
		}
	}
}

func TestWhatSucceedsALostTopology(t *testing.T) {
	own := RingDigest(threeServers())
	for name, test := range map[string]struct {
		lost     Marker
		epoch    uint64
		ringLost bool
	}{
		"nothing was lost":             {Marker{Epoch: 1, Ring: own}, 1, false},
		"a later one of the same ring": {Marker{Epoch: 7, Ring: own}, 7 + overtakeGap, false},
		"a later one of another ring":  {Marker{Epoch: 7, Ring: "other"}, 7 + overtakeGap, true},
		"another first one":            {Marker{Epoch: 1, Ring: "other"}, 1 + overtakeGap, true},
	} {
		next := changer(t)(Succeed(founded(t), test.lost))
		if next.Epoch != test.epoch || next.RingLost() != test.ringLost || next.Unadopted() != test.ringLost {
			t.Errorf("%s: epoch %d, ring lost %v, unadopted %v", name, next.Epoch, next.RingLost(), next.Unadopted())
		}
	}
}
