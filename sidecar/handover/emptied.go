package handover

import (
	"slices"
	"time"
)

// Emptying records that this sidecar has emptied a disposable server, whose plain keys were outdated.
type Emptying struct {
	Server string
	Keys   int64
	At     time.Time
}

// maxEmptyings is how many of the newest emptyings are kept.
const maxEmptyings = 16

// Emptyings returns the latest emptyings that deleted plain keys, the newest first.
func (c *Carrier) Emptyings() []Emptying {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.emptyings)
}

func (c *Carrier) noteEmptying(server string, keys int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.emptyings = slices.Insert(c.emptyings[:min(len(c.emptyings), maxEmptyings-1)], 0, Emptying{server, keys, time.Now()})
}
