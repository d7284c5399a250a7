package adminclient

import (
	"context"
	"fmt"

	"ringside/internal/display"
	"ringside/sidecar/admin"
)

// CacheTables begins to cache the results that read some tables, or with want.DryRun says which those would be.
func (c *Client) CacheTables(ctx context.Context, want admin.CacheRequest) (Answer[admin.CacheChange], error) {
	return post[admin.CacheChange](ctx, c.extended(shardScanLimit), "/tables/cache", want)
}

// UncacheTables begins to undo CacheTables.
func (c *Client) UncacheTables(ctx context.Context, want admin.CacheRequest) (Answer[admin.CacheChange], error) {
	return post[admin.CacheChange](ctx, c.extended(shardScanLimit), "/tables/uncache", want)
}

// AwaitCache waits until the tables of a committed change have their triggers and all sidecars act on it, or if cached
// is false, until their records and triggers are gone. The error means that the wait ended first, or that a table will
// not get there.
func (c *Client) AwaitCache(ctx context.Context, change admin.CacheChange, cached bool, w Wait) error {
	_, err := c.awaitTables(ctx, change.Epoch, w, "the change of cached tables", func(all []admin.Table) (bool, error) {
		for _, name := range change.Tables {
			cache, name := listed(all, name).Cache, display.Printable(name)
			switch {
			case cached != (cache != nil && cache.State != admin.TableLeaving):
				return false, fmt.Errorf("another command has changed table %s meanwhile: see ringside table list", name)
			case cache == nil:
			case cache.Problem != "":
				return false, fmt.Errorf("table %s is not cached: %s", name, display.Printable(display.OneLine(cache.Problem)))
			case cache.Waiting != "":
				w.Progress(fmt.Sprintf("table %s waits for %s", name, cache.Waiting))
				return false, nil
			}
		}
		return true, nil
	})
	return err
}
