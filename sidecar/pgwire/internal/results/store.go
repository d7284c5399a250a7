package results

import (
	"time"

	"ringside/internal/resultcache"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/task"
)

// This file finishes a miss: it keeps the lease on the result, and stores the answer of the shards.

// claimOrWait takes the lease on a missing result, the right to compute it while other readers wait. Or it waits up to
// timeout for the reader that has the lease to store the result or give up. r.lookup has the outcome, which is still
// Leased after a timeout or an interruption of t. A client that has a session must not call it: its locks could keep
// that reader's statement waiting behind a migration.
func (r *Read) claimOrWait(t *task.Task, timeout time.Duration) {
	const shortestPause, longestPause = 2 * time.Millisecond, 100 * time.Millisecond
	runner := r.cache.deps.Runner
	began := runner.Now()
	for r.call(t, resultcache.Link.Claim); r.lookup.Outcome == resultcache.Leased; r.call(t, resultcache.Link.Poll) {
		waited := runner.Now().Sub(began)
		if waited >= timeout || t.Sleep(min(max(waited/4, shortestPause), longestPause)) != nil {
			return
		}
	}
}

// renew prolongs the lease on the result that is being computed, which keeps other readers waiting for it, and
// schedules the next renewal.
func (r *Read) renew() {
	r.link.Renew()
	r.renewal.Reset(resultcache.LeaseLife / 3)
}

// End finishes a cache miss once the statement has run. If succeeded is true, it stores the answer that was written to
// out, or returns why it does not. It then releases the lease that keeps other readers waiting for the result. It does
// nothing if the statement has not missed.
func (r *Read) End(out *wire.Output, succeeded bool) (bypass string) {
	if r.shape == nil {
		return ""
	}
	out.EndCapture()
	if succeeded {
		bypass = r.store()
	}
	if r.renewal != nil {
		r.renewal.Stop()
		r.link.Release()
	}
	r.shape = nil
	r.renewal = nil
	r.sampledMessages = nil
	r.sampledText = nil
	r.confirmation = confirmation{}
	return bypass
}

// store stores the captured answer of a miss, or returns why it does not, and notes the run in the statement's history.
// If the sessions have not confirmed the statement's definitions, it may have the system catalogs read early. If they
// have, and the statement was a hit that is being verified, it compares the two answers.
func (r *Read) store() (bypass string) {
	cache := r.cache
	result := resultcache.Result{Took: cache.deps.Runner.Now().Sub(r.began)}
	var whole bool
	result.Messages, result.Rows, whole = answerIn(r.capture.Messages)
	switch {
	case !whole || r.capture.Spoiled:
		bypass = "its answer exceeds 64 KiB, or has a notice"
	case !r.confirmation.holds():
		bypass = "a definition that it uses has changed since the system catalogs were read"
		judgedBy := r.confirmation.snapshot
		cache.snapshots[judgedBy.scope].refute(judgedBy)
	default:
		if r.sampledMessages != nil {
			cache.verifier.compare(r.sampledMessages, result.Messages, &r.lookup, r.sampledText)
		}
		bypass = r.takeRoom(&result)
	}
	r.shape.History.Ran(result.Took, bypass == "")
	if bypass == "" {
		r.link.Store(result)
		cache.deps.Counts.ResultBytes += uint64(len(result.Messages))
	}
	return bypass
}

// takeRoom counts a result's size against the limit on how much may be stored on the cache server that is to hold it,
// and sets the result's expiry. It returns why the result must not be stored there, or "".
func (r *Read) takeRoom(result *resultcache.Result) (bypass string) {
	now := r.cache.deps.Runner.Now()
	size := len(result.Messages) + len(r.lookup.Stamps) + entryOverhead
	life, bypass := r.cache.deps.Budget.Take(now, size, r.cache.server(r.lookup.Server))
	result.Expires = now.Add(life)
	return bypass
}

// entryOverhead estimates the bytes that a cache server needs for an entry besides its stamps and messages.
const entryOverhead = 230

// answerIn returns the part of a batch's output that follows BindComplete, and the number of rows in it. whole is true
// only if that part is exactly one complete answer to a SELECT.
func answerIn(output []byte) (messages []byte, rows int, whole bool) {
	messages = output
	for rest := output; len(rest) >= wire.HeaderSize && wire.Size(rest) <= len(rest); {
		kind := rest[0]
		switch rest = rest[wire.Size(rest):]; kind {
		case wire.ParseComplete, wire.BindComplete:
			messages = rest
		case wire.RowDescription:
		case wire.DataRow:
			rows++
		case wire.CommandComplete, wire.PortalSuspended:
			return messages, rows, len(rest) == 0
		default:
			return nil, 0, false
		}
	}
	return nil, 0, false
}
