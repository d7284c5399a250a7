package keycopy

import (
	"context"
	"time"

	"github.com/redis/go-redis/v9"
)

// pendingBytes is roughly what one pending entry takes in a reply.
const pendingBytes = 128

// copyPending copies a group's pending entries while the staged stream is still empty, and leaves it empty.
//
// XCLAIM FORCE needs the stream entry, which the source may have trimmed or deleted. So every pending entry gets a
// placeholder, which XTRIM removes again: unlike XDEL it leaves max-deleted-entry-id alone, and XSETID can then
// rewind the stream for the next group and for the real entries.
func (c *copier) copyPending(ctx context.Context, g groupInfo) error {
	key := c.dst.key
	count := min(max(c.page.target/pendingBytes, 1), maxCount)
	clock := sourceClock{known: g.deliveredAt}
	start := "-"
	for left := g.pending; left > 0; {
		// Each page repeats the last entry of the previous one, whose delivery time sets the clock.
		reply := redis.NewCmd(ctx, "xpending", c.src.key, g.name, start, "+", count+1)
		if err := c.src.read(ctx, reply); err != nil {
			return err
		}
		page, err := decodePending(reply.Val())
		if err != nil {
			return err
		}
		now := clock.at(page, time.Now().UnixMilli())
		if len(page) > 0 && page[0].id == start {
			page = page[1:]
		}
		if len(page) == 0 {
			break
		}
		for _, p := range page {
			c.dst.add(ctx, "xadd", key, p.id, "", "")
			if p.released() {
				c.dst.add(ctx, "xnack", key, g.name, "fail", "ids", "1", p.id, "retrycount", decimal(p.count), "force")
				continue
			}
			c.dst.add(ctx, "xclaim", key, g.name, p.consumer, "0", p.id,
				"time", decimal(now-p.idle), "retrycount", decimal(p.count), "force", "justid")
		}
		c.dst.add(ctx, "xtrim", key, "maxlen", "0")
		c.dst.add(ctx, "xsetid", key, "0-0")
		if err := c.dst.flush(ctx); err != nil {
			return err
		}
		start = page[len(page)-1].id
		left -= int64(len(page))
	}
	return nil
}

// A sourceClock recovers the instant from which a reply of XPENDING counts its idle times. TIME would miss that
// instant by a millisecond or more; one entry with a known delivery time gives it exactly.
type sourceClock struct {
	known  map[delivery]int64 // Unix milliseconds
	offset int64              // the source's clock minus the local one, for a page without a known entry
}

// at returns the source's time for a page that arrived at the local time, both in Unix milliseconds, and remembers
// the delivery time of the page's last entry for the next page.
func (s *sourceClock) at(page []pendingEntry, local int64) int64 {
	for _, p := range page {
		if at, ok := s.known[p.delivery]; ok && !p.released() {
			s.offset = at + p.idle - local
			break
		}
	}
	now := local + s.offset
	if n := len(page); n > 0 {
		s.known[page[n-1].delivery] = now - page[n-1].idle
	}
	return now
}
