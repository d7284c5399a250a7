package origin

import (
	"context"

	"ringside/internal/pgpool"
)

// Doors is how many sessions of a shard's budget are reserved for those that are being opened.
func Doors(budget int) int { return pgpool.ConnectPermits(budget) }

// Seats is how many sessions of a shard's budget can be used at a time: its connection slots.
func Seats(budget int) int { return pgpool.Slots(budget) }

// Share is how many sessions each of the sidecars should aim at. With more sidecars than seats they take turns, and the
// result is the negative shortfall: -3 if three of them have no session at any time.
func Share(budget, sidecars int) int { return pgpool.Share(budget, sidecars) }

// Door is a connect semaphore: it admits at most width callers of the whole cluster at a time to connect to a shard. ok
// is false if that took too long. Otherwise the caller must call leave, unless it is nil: the semaphore is unavailable
// then and admits everyone.
type Door func(ctx context.Context, shard string, width int) (leave func(), ok bool)
