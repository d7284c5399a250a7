package cache

import (
	"context"
	"time"

	"ringside/internal/failpoint"
)

// Intent is the cache's side of one transaction, in steps: BeginWrite, Poison before COMMIT, Finish after it.
// Cache.Write states the contract, and runs the same steps around a callback. An Intent is for one goroutine.
type Intent struct {
	write  *write
	ctx    context.Context
	cancel context.CancelFunc
}

// BeginWrite pins the servers of refs, the former owner's entry first. It sends nothing. The caller must call Finish.
func (c *Cache) BeginWrite(ctx context.Context, refs []Ref) Intent {
	in := c.BeginBatch(ctx, 0)
	in.Add(refs)
	return in
}

// BeginBatch is BeginWrite for a transaction with so many entries that it needs extra time. That is added to
// Config.WriteTimeout and Config.CleanTimeout, and the poison lives longer to match.
func (c *Cache) BeginBatch(ctx context.Context, extra time.Duration) Intent {
	failpoint.At(failpoint.WriteBegins)
	in := Intent{write: c.newWrite(ctx, nil)}
	in.write.extra = extra
	in.ctx, in.cancel = context.WithTimeout(ctx, c.cfg.WriteTimeout+extra)
	return in
}

// Add pins the servers of the entries of a further key, the former owner's first. The keys of an Intent are poisoned
// and cleaned together, in one pipeline for each server. Call it before Poison.
func (in Intent) Add(refs []Ref) { in.write.pin(refs) }

// Context bounds the transaction by Config.WriteTimeout, so that it cannot outlive its poison.
func (in Intent) Context() context.Context { return in.ctx }

// Poison makes all entries unreadable and unfillable, within Config.StepTimeout for each 512 of them. Call it at most
// once. The error is a *ServerError, or that of Context.
func (in Intent) Poison() error {
	err := in.write.poison()
	failpoint.At(failpoint.Poisoned)
	if err == nil {
		err = context.Cause(in.ctx)
	}
	return err
}

// Finish ends the write according to the transaction's result, even if the caller's context has ended:
//
//   - nil: it deletes the entries, and returns nil or a *CleanError;
//   - ErrRemembered: it tries once to delete the entries that it poisoned;
//   - shard.ErrOutcomeUnknown: it leaves the poison to expire, because the commit may still happen;
//   - any other error: it lifts the poison.
//
// It returns a result that is not nil unchanged.
func (in Intent) Finish(result error) error {
	w, c := in.write, in.write.c
	defer w.close()
	defer in.cancel()

	switch onCommit(result) {
	case afterClean:
		failpoint.At(failpoint.Cleaning)
		result = w.clean()
		failpoint.At(failpoint.Acknowledging)
	case afterTry:
		w.tryClean()
		c.detach(w.refs)
		c.metrics.writesRemembered.Inc()
		return result
	case afterLift:
		failpoint.At(failpoint.Lifting)
		w.lift()
		c.metrics.writesFailed.Inc()
		return result
	}
	c.detach(w.refs)
	if result != nil {
		c.metrics.writesUnknown.Inc()
		return result
	}
	c.metrics.writes.Inc()
	return nil
}

// Lift is Finish for a write that has turned out not to concern these entries. It does not count as one that failed.
func (in Intent) Lift() {
	in.write.lift()
	in.cancel()
	in.write.close()
}
