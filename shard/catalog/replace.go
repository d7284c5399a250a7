package catalog

import (
	"context"
	"fmt"
)

// Replace is CompareAndSwap to any later epoch. After a restore, the epochs that follow the catalog's are used up.
func (c *Catalog) Replace(ctx context.Context, from uint64, next Record) error {
	if err := next.validate(); err != nil {
		return err
	}
	if next.Epoch <= from {
		return fmt.Errorf("catalog: epoch %d is not after epoch %d", next.Epoch, from)
	}
	return c.swap(ctx, 0, from, next)
}
