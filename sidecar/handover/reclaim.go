package handover

import (
	"context"
	"crypto/rand"
	"sync"

	"github.com/redis/go-redis/v9"

	"ringside/sidecar/topology"
)

// reclaimer puts back a claim that its server has evicted, so that the copy need not begin anew. Safe for concurrent
// use.
//
// Another driver may have had the claim meanwhile. What it has discarded counts as evicted, and what it has stored is
// tracked like our own copies. But it may also have switched, so the token comes back in three steps:
//
//  1. The claim, if there is none, gets a value under which nothing is stored.
//  2. The source's marker says open. So a driver that seals later has to take the claim after step 1.
//  3. The claim gets the token, if it still has that value.
type reclaimer struct {
	d     *driver
	from  *redis.Client
	to    *destination
	token string

	mu sync.Mutex // one at a time
}

// reclaim returns nil if the claim has held the token since the call, and errRevoked if it is another's.
func (r *reclaimer) reclaim(ctx context.Context) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	for pending := rand.Text(); ; {
		now, err := r.to.swapClaim(ctx, "", pending)
		if err == nil && now == pending {
			if err = r.d.requireOpen(ctx, r.from); err == nil {
				now, err = r.to.swapClaim(ctx, pending, r.token)
			}
		}
		switch {
		case err != nil, now == r.token:
			return err
		case now != "":
			return errRevoked
		}
	}
}

// requireOpen returns errRevoked unless the source's marker says that the hand-over is open. It waits for a marker
// that has been evicted.
func (d *driver) requireOpen(ctx context.Context, from *redis.Client) error {
	return d.c.whenCurrent(ctx, func() error {
		m, _, err := readMarker(ctx, from)
		step, known := m.Steps[d.h.Since]
		switch {
		case err != nil:
			return serverError(d.h.From, err)
		case !known:
			return errStale
		case step != topology.Open:
			return errRevoked
		}
		return nil
	})
}
