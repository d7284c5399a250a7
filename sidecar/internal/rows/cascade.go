package rows

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"ringside/cache"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
)

// cascade is what a write has changed besides its own row. The zero value is nothing.
type cascade struct {
	keys   []keyspace.Key // that are poisoned with the write's own
	later  sqlChanges     // what is invalidated only after the commit
	report *origin.Report
}

// addCascade adds the reported keys that c lacks. The error is a *shard.StaleViewError if their copies cannot be
// invalidated by c's view.
func (c *commit) addCascade(intent cache.Intent, report *origin.Report) (cascade, error) {
	if report == nil || report.Empty() {
		return cascade{}, nil
	}
	changes, t := c.changesOf(report), c.loc.current
	changesKind := func(ks *keyspace.Keyspace) bool { return c.loc.By.OnHome(ks) != t.OnHome(ks) }
	if changes.anyKeyspace(t.Switching) || changes.anyKeyspace(changesKind) {
		return cascade{}, c.stale()
	}
	// No reader is served from another shard's copy of a home table.
	unread := func(ks *keyspace.Keyspace) bool { return t.OnHome(ks) && c.loc.shard != t.Home() }
	changes.whole = slices.DeleteFunc(changes.whole, unread)
	changes.keys = slices.DeleteFunc(changes.keys, func(k keyspace.Key) bool {
		same := func(own keyspace.Key) bool { return bytes.Equal(own.Text, k.Text) }
		return unread(k.Keyspace) || slices.ContainsFunc(c.keys, same)
	})
	if isBatch(len(changes.keys)) { // the write's time limit leaves no room for so much poison
		return cascade{later: changes, report: report}, nil
	}
	c.redirected = c.redirected || anyElsewhere(t, c.loc.shard, changes.keys)
	return cascade{changes.keys, sqlChanges{whole: changes.whole}, report}, c.add(intent, changes.keys)
}

// needsMore reports whether a transaction that has ended with err may have committed rows that no poison has covered.
func (c cascade) needsMore(err error) bool {
	mayBeCommitted := err == nil || errors.Is(err, cache.ErrRemembered) || errors.Is(err, shard.ErrOutcomeUnknown)
	return len(c.later.whole)+len(c.later.keys) > 0 && mayBeCommitted
}

// finishCascade returns when no reader can be given an old version of those rows, from c.notBefore on. The error wraps
// shard.ErrOutcomeUnknown. A flush may take longer than a write is given, so the wait has a bound of its own.
func (c *commit) finishCascade(ctx context.Context, of cascade) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 4*c.cfg.PhaseTimeout+batchTime(len(of.later.keys)))
	defer cancel()
	err := c.invalidateCommitted(ctx, c.loc.shard, of.later, of.report, c.loc.current)
	of.report.Defer(c.notBefore)
	c.notBefore = of.report.NotBefore()
	return unacknowledged(err)
}
