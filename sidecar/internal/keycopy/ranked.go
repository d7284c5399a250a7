package keycopy

import (
	"context"
	"crypto/rand"
	"strings"

	"github.com/redis/go-redis/v9"
)

func (c *copier) copyList(ctx context.Context) error {
	page := func(first, last int64) *redis.StringSliceCmd {
		return redis.NewStringSliceCmd(ctx, "lrange", c.src.key, first, last)
	}
	return c.copyByRank(ctx, "llen", 1, page, func(elements []string) { c.dst.addAll(ctx, "rpush", elements, 1) })
}

// copySortedSet passes scores on as the source's text, which parses to the same bits.
func (c *copier) copySortedSet(ctx context.Context) error {
	page := func(first, last int64) *redis.StringSliceCmd {
		return redis.NewStringSliceCmd(ctx, "zrange", c.src.key, first, last, "withscores")
	}
	return c.copyByRank(ctx, "zcard", 2, page, func(pairs []string) {
		negativeZero := false
		for i := 0; i < len(pairs); i += 2 {
			pairs[i], pairs[i+1] = pairs[i+1], pairs[i] // ZADD takes the score first
			negativeZero = negativeZero || pairs[i] == "-0"
		}
		if !negativeZero {
			c.dst.addAll(ctx, "zadd", pairs, 2)
			return
		}
		// A listpack stores -0 as 0. A long member turns the set into a skiplist, which it then stays.
		long := strings.Repeat(rand.Text(), 40)
		c.dst.add(ctx, "zadd", c.dst.key, "0", long)
		c.dst.addAll(ctx, "zadd", pairs, 2)
		c.dst.add(ctx, "zrem", c.dst.key, long)
	})
}

// copyByRank reads elements of width words by position, up to the length that the key had at first, and hands each
// page to write.
func (c *copier) copyByRank(
	ctx context.Context, lengthCommand string, width int,
	page func(first, last int64) *redis.StringSliceCmd, write func(words []string),
) error {
	length := redis.NewIntCmd(ctx, lengthCommand, c.src.key)
	with := []redis.Cmder{length}
	for rank := int64(0); ; {
		asked := c.page.count
		reply := page(rank, rank+int64(asked)-1)
		if err := c.src.read(ctx, append(with, reply)...); err != nil {
			return err
		}
		with = nil
		words := reply.Val()
		got := len(words) / width
		c.page.observe(got, sizeOf(words))
		write(words)
		if rank += int64(got); rank >= length.Val() || got < asked {
			return nil
		}
		if err := c.dst.flush(ctx); err != nil {
			return err
		}
	}
}
