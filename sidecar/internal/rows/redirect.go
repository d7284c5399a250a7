package rows

import (
	"context"
	"errors"
	"time"

	"ringside/internal/rowroute"
	"ringside/shard"
)

const (
	// cutOverFor is how long requests wait in the sidecar for a cut-over to end, altogether; cutOverLook how often the shard is asked whether it has.
	cutOverWait = 500 * time.Millisecond
	cutOverPoll = 5 * time.Millisecond
	// mostDetours is how many shards a row is followed to, one after the other, before the map is waited for.
	maxRedirects = 3
)

// detour is the way of one row that was not where the map has it: the shard that refuses says where it went. Nobody else need have heard: whether that shard has it is for
// the shard to say, and which cached copies count follows from its view, as ever.
type redirect struct {
	to    string    // the shard to ask instead of the map's; empty: the map's
	hops  int       // how many it was sent to
	since time.Time // when it first met a cut-over; zero: it has not
}

// next decides where to go when err has refused the row. again: at once, after the cut-over that is under way on the shard await, if that is not empty, has ended. Else the map
// must change. Pure.
func (d *redirect) next(err error, now time.Time) (await string, again bool) {
	e, ok := errors.AsType[*shard.ElsewhereError](err)
	switch {
	case !ok:
		d.to = ""
		return "", false
	case e.CutOver:
		if d.since.IsZero() {
			d.since = now
		}
		if now.Sub(d.since) >= cutOverWait {
			d.to = ""
			return "", false
		}
		d.to = e.To
		return e.Shard, true
	case d.to != "" && e.To == "": // it was not given to that one after all
		d.to = ""
		return "", !d.since.IsZero()
	case e.To != "" && d.hops < maxRedirects:
		d.to = e.To
		d.hops++
		return "", true
	}
	d.to = ""
	return "", false
}

// follow sends rows that were refused where the shards say. It reports whether one of them has another place to look at.
func (s *Service) followRedirects(ctx context.Context, open []int, redirects map[int]*redirect, out []rowroute.Row) (again bool) {
	waits := map[string]*redirect{}
	for _, i := range open {
		d := redirects[i]
		if d == nil {
			d = &redirect{}
			redirects[i] = d
		}
		if await, next := d.next(out[i].Err, time.Now()); next {
			waits[await] = d
		}
	}
	for await, d := range waits {
		s.beforeRedirect(ctx, d, await)
	}
	return len(waits) > 0 && ctx.Err() == nil
}

// beforeDetour waits for the cut-over on a shard, if there is one; else a newer map is looked for, though it is not waited for.
func (s *Service) beforeRedirect(ctx context.Context, d *redirect, await string) {
	if await == "" {
		s.Inbox.Suspect()
		return
	}
	ctx, cancel := context.WithDeadline(ctx, d.since.Add(cutOverWait))
	defer cancel()
	s.cutOvers.await(ctx, await)
}
