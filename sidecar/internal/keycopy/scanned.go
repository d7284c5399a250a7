package keycopy

import (
	"context"

	"github.com/redis/go-redis/v9"
)

func (c *copier) copySet(ctx context.Context) error {
	return c.copyByScan(ctx, "scard", "sscan", 1, func(members []string) error {
		c.dst.addAll(ctx, "sadd", members, 1)
		return nil
	})
}

// copyByScan reads elements of width words with a cursor and hands each page to write. It sends `with` along with the
// first page.
func (c *copier) copyByScan(
	ctx context.Context, lengthCommand, scanCommand string, width int,
	write func(words []string) error, with ...redis.Cmder,
) error {
	length := redis.NewIntCmd(ctx, lengthCommand, c.src.key)
	with = append(with, length)
	var seen int64
	for cursor := uint64(0); ; {
		reply := redis.NewScanCmd(ctx, nil, scanCommand, c.src.key, cursor, "count", c.page.count)
		if err := c.src.read(ctx, append(with, reply)...); err != nil {
			return err
		}
		with = nil
		words, next := reply.Val()
		c.page.observe(len(words)/width, sizeOf(words))
		if err := write(words); err != nil {
			return err
		}
		if cursor = next; cursor == 0 {
			return nil
		}
		// A cursor never reaches the end of a key that grows fast enough. The margin is for the elements that a scan
		// repeats while the server resizes its table.
		if seen += int64(len(words) / width); seen > 2*length.Val()+maxCount {
			return ErrChanged
		}
		if err := c.dst.flush(ctx); err != nil {
			return err
		}
	}
}
