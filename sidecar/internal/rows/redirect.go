package rows

import (
	"context"
	"errors"
	"time"

	"ringside/shard"
	"ringside/sidecar/internal/rowroute"
)

const (
	// cutOverWait is how long, in total, a request waits in the sidecar for cut-overs to end.
	cutOverWait = 500 * time.Millisecond
	// maxRedirects is how many redirects a request follows before it waits for a later shard map.
	maxRedirects = 3
)

// redirect tracks a request for a row that is not where the shard map says; the shard that refuses it names the new
// owner. Following that is safe even if no other sidecar knows of the move: the new shard decides whether it owns the
// row, and its view determines the valid cached copies, as always.
type redirect struct {
	to    string    // the shard to ask next; empty for the one in the map
	hops  int       // redirects followed so far
	since time.Time // when the request first met a cut-over; zero if it has not
}

// next updates r for the result err of an attempt. If again is set, the caller retries by r.to: at once or, if
// cutOverOn names a shard, when that shard's cut-over has ended. Otherwise only a later shard map can help. It does no
// I/O.
func (r *redirect) next(err error, now time.Time) (cutOverOn string, again bool) {
	e, ok := errors.AsType[*shard.ElsewhereError](err)
	switch {
	case !ok:
		r.to = ""
		return "", false
	case e.CutOver:
		if r.since.IsZero() {
			r.since = now
		}
		if now.Sub(r.since) >= cutOverWait {
			r.to = ""
			return "", false
		}
		r.to = e.To
		return e.Shard, true
	case r.to != "" && e.To == "": // the target does not own the row after all
		r.to = ""
		return "", !r.since.IsZero()
	case e.To != "" && r.hops < maxRedirects:
		r.to = e.To
		r.hops++
		return "", true
	}
	r.to = ""
	return "", false
}

// followRedirects advances the redirects of the refused rows and waits for the cut-overs that they have met. It reports
// whether any of the rows should be read again at once.
func (s *Service) followRedirects(
	ctx context.Context, pending []int, redirects map[int]*redirect, out []rowroute.Row,
) (again bool) {
	byCutOver := map[string]*redirect{}
	for _, i := range pending {
		r := redirects[i]
		if r == nil {
			r = &redirect{}
			redirects[i] = r
		}
		if cutOverOn, next := r.next(out[i].Err, time.Now()); next {
			byCutOver[cutOverOn] = r
		}
	}
	for cutOverOn, r := range byCutOver {
		s.beforeRedirect(ctx, r, cutOverOn)
	}
	return len(byCutOver) > 0 && ctx.Err() == nil
}

// beforeRedirect waits for the cut-over on the shard cutOverOn. If that is empty, it asks the feed to look for a later
// shard map, and does not wait.
func (s *Service) beforeRedirect(ctx context.Context, r *redirect, cutOverOn string) {
	if cutOverOn == "" {
		s.Inbox.Suspect()
		return
	}
	ctx, cancel := context.WithDeadline(ctx, r.since.Add(cutOverWait))
	defer cancel()
	s.cutOvers.await(ctx, cutOverOn)
}
