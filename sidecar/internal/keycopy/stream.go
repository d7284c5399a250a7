package keycopy

import (
	"context"

	"github.com/redis/go-redis/v9"
)

// copyStream builds the groups and their pending entries on an empty stream, then adds the entries, and last sets the
// counters, which the earlier steps have moved.
func (c *copier) copyStream(ctx context.Context) error {
	reply := redis.NewCmd(ctx, "xinfo", "stream", c.src.key, "full", "count", 1)
	if err := c.src.read(ctx, reply); err != nil {
		return err
	}
	info, err := decodeStream(reply.Val())
	if err != nil {
		return err
	}

	key := c.dst.key
	c.dst.add(ctx, "xadd", key, "maxlen", "0", "0-1", "", "") // the way to create an empty stream
	// entries-added precedes the groups, since Redis 8 lowers a group's entries-read to it.
	c.dst.add(ctx, "xsetid", key, "0-0", "entriesadded", decimal(info.added))
	for _, g := range info.groups {
		c.dst.add(ctx, "xgroup", "create", key, g.name, g.lastID, "entriesread", decimal(g.read))
		for _, consumer := range g.consumers {
			c.dst.add(ctx, "xgroup", "createconsumer", key, g.name, consumer)
		}
		if err := c.copyPending(ctx, g); err != nil {
			return err
		}
	}
	if err := c.copyEntries(ctx, info); err != nil {
		return err
	}
	c.dst.add(ctx, "xsetid", key, info.lastID, "entriesadded", decimal(info.added), "maxdeletedid", info.maxDeletedID)
	return nil
}

// copyEntries stays within the length and the last ID in info, so that the final XSETID is valid even if the stream
// has changed.
func (c *copier) copyEntries(ctx context.Context, info streamInfo) error {
	start := "-"
	for left := info.length; left > 0; {
		asked := int(min(int64(c.page.count), left))
		reply := redis.NewCmd(ctx, "xrange", c.src.key, start, info.lastID, "count", asked)
		if err := c.src.read(ctx, reply); err != nil {
			return err
		}
		entries, err := decodeEntries(reply.Val())
		if err != nil {
			return err
		}
		bytes := 0
		for _, e := range entries {
			bytes += sizeOf(e.pairs)
			c.dst.add(ctx, append([]string{"xadd", c.dst.key, e.id}, e.pairs...)...)
		}
		c.page.observe(len(entries), bytes)
		left -= int64(len(entries))
		if left <= 0 || len(entries) < asked || entries[len(entries)-1].id == info.lastID {
			break
		}
		start = "(" + entries[len(entries)-1].id
		if err := c.dst.flush(ctx); err != nil {
			return err
		}
	}
	return nil
}
