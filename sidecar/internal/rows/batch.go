package rows

import (
	"context"
	"errors"
	"slices"
	"time"

	"ringside/cache"
	"ringside/internal/each"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
)

// A batch is a transaction with more keys on one shard than an outbox should take. Its entries are poisoned and deleted
// like any others, with more time for it. If a cache server fails, the batch commits anyway. Its entries are then
// deleted once more, and if that fails too, its keyspaces are flushed.

const (
	// timePerKey is about ten times what the poison of one key takes, so that a busy machine fails no batch.
	timePerKey = 200 * time.Microsecond
	// invalidateSize is how many keys one call of Backend.invalidate gets, which must be done within view_ttl.
	invalidateSize = 512
	// batchTries is how often the deletion of such a part of a batch is tried.
	batchTries = 3
)

func isBatch(keys int) bool { return keys > origin.OutboxLimit }

// batchTime returns the extra time for a commit of so many keys.
func batchTime(keys int) time.Duration {
	if !isBatch(keys) {
		return 0
	}
	return time.Duration(keys) * timePerKey
}

// extendCommit gives the branches of a transaction the extra time that their keys need, and returns it. It comes before
// any work on the keys, since the shards end a transaction that idles.
func (s *Service) extendCommit(branches []*sqlWrite) (time.Duration, error) {
	keys := 0
	for _, by := range s.sqlTables().reporters {
		for _, w := range branches {
			keys += w.report.Count(by)
		}
	}
	extra := batchTime(keys)
	for i := 0; extra > 0 && i < len(branches); i++ {
		if err := s.Fleet.ExtendCommit(branches[i].tx, extra); err != nil {
			return 0, err
		}
	}
	return extra, nil
}

// leavesCopies reports whether err, the result of Intent.Finish, is that of a commit whose entries are not all deleted.
func leavesCopies(err error) bool {
	_, unclean := errors.AsType[*cache.CleanError](err)
	return unclean || errors.Is(err, cache.ErrRemembered)
}

// invalidateBatch deletes the copies of a committed batch. It reports false if its keyspaces must be flushed instead.
func (s *Service) invalidateBatch(ctx context.Context, name string, keys []keyspace.Key, r *origin.Report) bool {
	failures := 0
	for len(keys) > 0 && failures < batchTries {
		some := keys[:min(len(keys), invalidateSize)]
		if s.invalidateKeys(ctx, name, some, r, nil) != nil {
			failures++
			continue
		}
		keys, failures = keys[len(some):], 0
	}
	return len(keys) == 0
}

// withoutKeys returns the changes with the keyspaces of their keys in place of those.
func (c sqlChanges) withoutKeys() sqlChanges {
	whole := slices.Clone(c.whole)
	for i := range c.keys {
		whole = each.AppendNew(whole, c.keys[i].Keyspace)
	}
	return sqlChanges{whole: whole}
}
