package keycopy

import (
	"context"
	"fmt"
	"slices"

	"github.com/redis/go-redis/v9"
)

// What HPEXPIRETIME answers in place of a time.
const (
	noExpiry = -1
	noField  = -2
)

func (c *copier) copyHash(ctx context.Context) error {
	// COMMAND INFO answers nil for an unknown command, where a trial would add to the server's error statistics.
	info := redis.NewSliceCmd(ctx, "command", "info", "hpexpiretime")
	persistent := false // some field so far has no TTL
	write := func(pairs []string) (err error) {
		var expiries []int64
		if unknown := len(info.Val()) == 1 && info.Val()[0] == nil; !unknown && len(pairs) > 0 {
			if expiries, err = c.readExpiries(ctx, pairs); err != nil {
				return err
			}
		}
		if expiries == nil {
			c.dst.addAll(ctx, "hset", pairs, 2)
			return nil
		}
		var live []string
		for i, at := range expiries {
			if at != noField { // a field that expired since the scan must not return without its TTL
				live = append(live, pairs[2*i], pairs[2*i+1])
			}
		}
		persistent = persistent || slices.Contains(expiries, noExpiry)
		c.dst.volatile = !persistent
		c.dst.addAll(ctx, "hset", live, 2)
		for i, at := range expiries {
			if at >= 0 {
				c.dst.add(ctx, "hpexpireat", c.dst.key, decimal(at), "fields", "1", pairs[2*i])
			}
		}
		return nil
	}
	return c.copyByScan(ctx, "hlen", "hscan", 2, write, optional{info})
}

// readExpiries returns the expiry of each field in pairs, in Unix milliseconds; nil if the source has no field TTLs.
func (c *copier) readExpiries(ctx context.Context, pairs []string) ([]int64, error) {
	fields := len(pairs) / 2
	args := []any{"hpexpiretime", c.src.key, "fields", fields}
	for i := range fields {
		args = append(args, pairs[2*i])
	}
	reply := redis.NewIntSliceCmd(ctx, args...)
	switch err := c.src.read(ctx, reply); {
	case refusedWith(err, "unknown command"):
		return nil, nil
	case err != nil:
		return nil, err
	case len(reply.Val()) != fields:
		return nil, &Error{Err: fmt.Errorf("HPEXPIRETIME answered for %d of %d fields", len(reply.Val()), fields)}
	}
	return reply.Val(), nil
}
