package handover

import (
	"context"
	"strings"
)

// relieve takes the lease from a driver that has stopped at a full destination which may evict. That is a driver of a
// release, which would keep the lease and stay stopped. The claims shut it out, as they do any late driver.
func (d *driver) relieve(ctx context.Context) {
	t, p := d.c.deps.Current(), d.get()
	if !p.Elsewhere || !p.Stopped {
		return
	}
	for _, to := range targetsOf(t, d.h) {
		if !stopsAtFull(p.Err.Error(), d.h.From, to) {
			continue
		}
		if allowed, _ := d.c.allowanceOf(ctx, t, to); !allowed.anyKey { // after an error, the next call asks again
			return
		}
		from, err := d.c.client(t, d.h.From, d.h.RunID)
		if err == nil {
			err = from.Set(ctx, d.lease, d.token, d.c.cfg.DriverTTL).Err()
		}
		d.c.log.Info("taking a hand-over over from a sidecar that has stopped at a full server",
			"from", d.h.From, "to", to, "error", err)
		return
	}
}

// stopsAtFull reports whether the reason of a stop is one that an allowance of the destination rules out: it has no
// room, has evicted copies, or has copies that its ledger does not list.
func stopsAtFull(reason, from, to string) bool {
	return strings.HasPrefix(reason, to+" has not enough memory") || strings.HasPrefix(reason, to+" evicts the keys") ||
		strings.Contains(reason, " is on both "+from+" and "+to+",")
}
