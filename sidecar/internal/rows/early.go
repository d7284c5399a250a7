package rows

import (
	"bytes"
	"context"
	"slices"
	"time"

	"ringside/cache"
	"ringside/internal/failpoint"
	"ringside/internal/wait"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
)

// earlyFor is how old a poison may be when a commit takes it over. It lives longer to match, so the shard's limits on
// the transaction, which began before that moment, still end before the poison does.
const earlyFor = 500 * time.Millisecond

// earlyPoison is the poison of the keys that a SQL transaction is expected to report, under the view that its shard is
// expected to be at. It is put while the shard works, as Write does. A wrong guess only evicts entries.
type earlyPoison struct {
	guess  commit
	intent cache.Intent
	err    error     // of Intent.Poison
	asOf   time.Time // when it was sent; after an error, when that was known
	taken  bool
}

// PoisonEarly poisons the rows of a report that is a guess. commit is then CommitSQL, which needs no poison of its own
// if the guess was right. The caller calls lift afterwards, or in its place.
func (s *Service) PoisonEarly(ctx context.Context, name string, guess *origin.Report) (
	commit func(context.Context, origin.ClientTx, *origin.Report) error, lift func(),
) {
	early := s.poisonGuess(ctx, name, guess)
	commit = func(ctx context.Context, tx origin.ClientTx, r *origin.Report) error {
		return s.commitSQL(ctx, &sqlWrite{Service: s, shard: name, tx: tx, report: r, early: early})
	}
	return commit, early.lift
}

// lift takes away a poison that no commit has taken over. e may be nil.
func (e *earlyPoison) lift() {
	if e != nil && !e.taken {
		e.intent.Lift()
	}
}

// poisonGuess returns nil if there is nothing to poison, or the entries are not known without asking the shard.
func (s *Service) poisonGuess(ctx context.Context, name string, guess *origin.Report) *earlyPoison {
	if failpoint.Without(failpoint.SQLCommit) {
		return nil
	}
	keys := s.changesOf(guess).keys
	view, _ := s.Fleet.Confirmation(name).View()
	by := s.Rule.Topologies.At(view.Epoch)
	if len(keys) == 0 || by == nil || by != s.current() {
		return nil
	}
	e := &earlyPoison{guess: commit{Service: s, loc: source{shard: name, current: by}}, asOf: time.Now()}
	e.guess.loc.View, e.guess.loc.By = view, by
	e.intent = s.Cache.BeginBatch(ctx, earlyFor)
	if e.guess.add(e.intent, keys) != nil {
		e.intent.Lift()
		return nil
	}
	if e.err = e.intent.Poison(); e.err != nil {
		e.asOf = time.Now()
	}
	return e
}

// takeFor gives c the keys and entries of the guess, if these are the ones that it would poison itself. e may be nil.
func (e *earlyPoison) takeFor(c *commit, keys []keyspace.Key) bool {
	if e == nil || e.taken || wait.Since(e.asOf) > earlyFor || len(keys) != len(e.guess.keys) ||
		c.loc.View != e.guess.loc.View || c.loc.By != e.guess.loc.By {
		return false
	}
	for i := range keys { // which are distinct
		if !slices.ContainsFunc(e.guess.keys, func(k keyspace.Key) bool {
			return k.Keyspace == keys[i].Keyspace && bytes.Equal(k.Text, keys[i].Text)
		}) {
			return false
		}
	}
	c.keys, c.entries, e.taken = e.guess.keys, e.guess.entries, true
	return true
}
