package keycopy

import (
	"context"

	"github.com/redis/go-redis/v9"
)

func (c *copier) copyString(ctx context.Context) error {
	length := redis.NewIntCmd(ctx, "strlen", c.src.key)
	with := []redis.Cmder{length}
	for {
		offset := c.page.total
		piece := redis.NewStringCmd(ctx, "getrange", c.src.key, offset, offset+int64(c.page.target)-1)
		if err := c.src.read(ctx, append(with, piece)...); err != nil {
			return err
		}
		with = nil
		c.page.total += int64(len(piece.Val()))
		c.dst.add(ctx, "append", c.dst.key, piece.Val()) // creates the key, even an empty one
		if c.page.total >= length.Val() || len(piece.Val()) < c.page.target {
			return nil
		}
		if err := c.dst.flush(ctx); err != nil {
			return err
		}
	}
}
