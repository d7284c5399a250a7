package pollrelay

import (
	"slices"
	"time"

	"ringside/internal/wait"
)

// Answer is one that a poller has stored. The zero value stands for none.
type Answer struct {
	Data []byte
	// Asked is a time of this process. The shard was asked then or later.
	Asked time.Time
}

// Channel carries the answers of one shard. It does nothing until SetSecret. It is safe for concurrent use.
type Channel struct {
	relay   *Relay
	subject string
	news    wait.Trigger

	// Guarded by relay.mu.
	boards      []*board
	seal        *seal
	latest      Answer
	announcedAt time.Time
}

// Role returns this sidecar's present role.
func (r *Relay) Role() Role {
	r.lock()
	defer r.mu.Unlock()
	return r.layout.Role
}

// Role is that of the Relay.
func (c *Channel) Role() Role { return c.relay.Role() }

// SetSecret sets the secret under which answers are sealed.
func (c *Channel) SetSecret(secret []byte) error {
	s, err := newSeal(secret)
	c.relay.mu.Lock()
	defer c.relay.mu.Unlock()
	c.seal = s
	return err
}

// News is woken when Latest has changed.
func (c *Channel) News() <-chan struct{} { return c.news }

// Latest returns the answer with the latest date.
func (c *Channel) Latest() Answer {
	c.relay.mu.Lock()
	defer c.relay.mu.Unlock()
	return c.latest
}

// Close takes the channel out of the probes.
func (c *Channel) Close() {
	r := c.relay
	r.mu.Lock()
	defer r.mu.Unlock()
	r.channels = slices.DeleteFunc(r.channels, func(other *Channel) bool { return other == c })
}

// place follows a new layout. A board that stays keeps its sightings. The caller holds relay.mu.
func (c *Channel) place(l Layout) {
	next := boardsOf(c.relay.deps.Prefix, c.subject, l)
	for i, b := range next {
		if old := c.boardOn(b.server.Name); old != nil && old.listKey == b.listKey {
			next[i] = old
		}
	}
	c.boards = next
}

// boardOn returns nil if the server carries none of the answers. The caller holds relay.mu.
func (c *Channel) boardOn(server string) *board {
	for _, b := range c.boards {
		if b.server.Name == server {
			return b
		}
	}
	return nil
}

// read takes what a probe has found on a board. The caller holds relay.mu.
func (c *Channel) read(b *board, list []ticket, stored string, sent time.Time) {
	asked, dated := b.seen.dateOf(ticketOf(stored), list)
	b.seen.note(list, sent)
	follows := c.relay.layout.Role == Follower && c.seal != nil
	if !follows || !dated || !asked.After(c.latest.Asked) {
		return
	}
	if data, authentic := c.seal.unwrap(b.answerKey, stored); authentic {
		c.latest = Answer{Data: data, Asked: asked}
		c.news.Wake()
	}
}
