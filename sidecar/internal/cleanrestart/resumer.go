package cleanrestart

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"ringside/cache"
	"ringside/shard"
	"ringside/shard/origin"
	"ringside/sidecar/topology"
)

// readerPatience is how long a shard goes without its cache for the WAL reader to catch up. A flush then ends the wait.
const readerPatience = 15 * time.Second

// Why the cache is flushed although the database was stopped cleanly.
const (
	whyNoToken    = "the cache server lacks the token of these files: it has lost that key, or they are a copy that was put back"
	whyNoServer   = "the cache server that has the token cannot be used"
	whyOutdated   = "there has been a flush, or a change of the token's cache server, since the database stopped"
	whyPooled     = "the shard's dsn leads to a transaction pooler"
	whyNoReader   = "the shard has no WAL reader"
	whyGap        = "the WAL reader may have missed changes"
	whyLateReader = "the WAL reader has not caught up"
)

// Commit commits the epoch from which the cache is used for a shard's new incarnation. That epoch flushes the shard,
// unless keeps accepts the latest topology and the catalog has not gone back.
type Commit func(
	ctx context.Context, shard string, keeps func(latest *topology.Topology) bool,
) (epoch uint64, kept bool, err error)

// Resumer lets a new incarnation of a shard's database go on with the cache of the former one. It belongs to one
// goroutine. Set the fields before the first call.
type Resumer struct {
	Topology *topology.Holder
	Fleet    *origin.Fleet
	Servers  *cache.Servers
	Log      *slog.Logger

	attempts map[string]*attempt // by shard
}

// attempt is this sidecar's claim on an incarnation that has followed a clean stop.
type attempt struct {
	token      string // of the new incarnation
	generation uint64 // in which the former one's token was stored
	obstacle   string // why the cache is not kept; empty so far

	epoch    uint64    // that Commit has returned; 0 until then, as are the following
	flushes  int64     // readerState.flushes before Commit
	deadline time.Time // for the WAL reader
}

// readerObstacle returns why the WAL reader cannot vouch for the cache, or "" if it has or still may. Pure.
func (a *attempt) readerObstacle(r readerState, now time.Time) string {
	switch committed := a.epoch != 0; {
	case !r.hasSlot:
		return whyNoReader
	case r.owesFlush, committed && r.flushes != a.flushes:
		return whyGap
	case committed && !r.caughtUp && now.After(a.deadline):
		return whyLateReader
	}
	return ""
}

// refuse records the first obstacle; "" is none. An epoch that has kept the cache does not do any more.
func (a *attempt) refuse(why string) {
	if a.obstacle == "" && why != "" {
		a.obstacle, a.epoch = why, 0
	}
}

// Step takes the next step for a shard whose rows are withheld. It reports false if the incarnation has not followed
// a clean stop, or another sidecar has claimed it. Otherwise the caller must not flush, and must call again soon: the
// other sidecars flush when a claim has not been renewed for some seconds.
func (r *Resumer) Step(ctx context.Context, name string, commit Commit) (handled bool, err error) {
	row, a := table{r.Fleet, name}, r.attempts[name]
	if a == nil {
		if a, err = r.begin(ctx, row); a == nil {
			return isPassing(err), err
		}
	}
	reader, holds, err := row.renew(ctx, a.token)
	switch {
	case isPassing(err):
		return true, err
	case err != nil:
		a.refuse(err.Error())
	case !holds: // the next step may find a further incarnation
		delete(r.attempts, name)
		return true, nil
	default:
		a.refuse(a.readerObstacle(reader, time.Now()))
	}
	if a.epoch == 0 {
		a.flushes = reader.flushes
		if err := r.commit(ctx, name, a, commit); err != nil {
			return true, err
		}
	}
	if a.obstacle == "" && !reader.caughtUp {
		return true, nil
	}
	return true, r.end(ctx, row, a)
}

// begin claims the incarnation and takes the former one's token. It returns nil if there is nothing to claim.
func (r *Resumer) begin(ctx context.Context, row table) (*attempt, error) {
	former, token, err := row.claim(ctx)
	if err != nil || token == "" {
		return nil, err
	}
	t := r.Topology.Current()
	a := &attempt{token: token, generation: generationOf(t), obstacle: r.take(ctx, t, row.shard, former)}
	if r.isPooled(row.shard) {
		a.refuse(whyPooled) // invariant R6
	}
	if r.attempts == nil {
		r.attempts = map[string]*attempt{}
	}
	r.attempts[row.shard] = a
	return a, nil
}

func (r *Resumer) isPooled(name string) bool {
	return slices.ContainsFunc(r.Fleet.Pools(), func(p origin.PoolStats) bool { return p.Name == name && p.Pooled })
}

// take removes a shard's token from its cache server. It returns an obstacle, or "" if that was the given token.
func (r *Resumer) take(ctx context.Context, t *topology.Topology, name, token string) string {
	server, err := openServer(r.Servers, t)
	if err != nil {
		return whyNoServer
	}
	defer server.client.Close()
	switch had, err := server.take(ctx, name, token); {
	case err != nil:
		return whyNoServer
	case !had:
		return whyNoToken
	}
	return ""
}

func (r *Resumer) commit(ctx context.Context, name string, a *attempt, commit Commit) error {
	epoch, kept, err := commit(ctx, name, func(latest *topology.Topology) bool {
		return a.obstacle == "" && generationOf(latest) == a.generation && isTrusted(r.Servers, latest)
	})
	if err != nil {
		return err
	}
	if !kept {
		a.refuse(whyOutdated)
	}
	a.epoch, a.deadline = epoch, time.Now().Add(readerPatience)
	return nil
}

// end lets all sidecars use the cache, once the shard's view has reached the attempt's epoch.
func (r *Resumer) end(ctx context.Context, row table, a *attempt) error {
	if err := row.record(ctx, a.token, a.epoch); err != nil {
		return err
	}
	delete(r.attempts, row.shard)
	if a.obstacle == "" {
		r.Log.Info("the cache is kept, because the database was restarted cleanly", "shard", row.shard)
	} else {
		r.Log.Info("the cache is not kept, although the database was stopped cleanly",
			"shard", row.shard, "why", a.obstacle)
	}
	return nil
}

// isPassing reports whether the shard could not be asked, so that it could not be flushed either.
func isPassing(err error) bool {
	_, down := errors.AsType[*shard.DownError](err)
	return down || errors.Is(err, shard.ErrOverloaded)
}
