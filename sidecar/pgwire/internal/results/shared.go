package results

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"ringside/internal/each"
	"ringside/internal/enrolment"
	"ringside/internal/resultcache"
	"ringside/internal/schema"
	"ringside/sidecar/topology"
)

// snapshot is what the shards' catalogs said after the token of the catalogs had certain values. It is immutable.
type snapshot struct {
	*description
	copies catalogCopies
	schema.Freshness
	profiles *profiles
	seal     *resultcache.Seal

	checked time.Time     // it heeds all that the polls had told by then
	home    schema.Polled // what they had told of the home shard

	configurations map[string]configuration // by shard
}

// reconfigured reports whether the polls have told of a shard's restart or reload since s was made.
func (s *snapshot) reconfigured(watcher *schema.Watcher) bool {
	return slices.ContainsFunc(s.shards, func(shard string) bool {
		return s.configurations[shard].precedes(watcher.Polled(shard))
	})
}

// Catalogs derives the snapshots of all event loops from those of the sidecar's watcher. It is safe for concurrent use.
type Catalogs struct {
	watcher  *schema.Watcher
	checkers [scopes]checker
}

// NewCatalogs reads nothing.
func NewCatalogs(watcher *schema.Watcher) *Catalogs {
	return &Catalogs{watcher, [scopes]checker{{watcher: watcher, scope: homeShard}, {watcher: watcher, scope: allShards}}}
}

// checker makes the snapshots of one scope.
type checker struct {
	watcher *schema.Watcher
	scope   scope

	mu     sync.Mutex // held during a check
	last   *snapshot
	early  schema.EarlyChecks
	secret string
	seal   *resultcache.Seal // of secret
	// secretVersion is the schema.Stamps.Secret that was known before secret was read.
	secretVersion string
}

var errTooOften = errors.New(beingRead)

// after returns a snapshot for t that was read after these copies were fetched, and is not refuted, which may be nil.
func (c *checker) after(
	ctx context.Context, fetched []catalogCopy, refuted *snapshot, t *topology.Topology, services Services,
) (*snapshot, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	last := c.last
	began := time.Now()
	var seen catalogCopies
	if last != nil {
		seen = last.copies
	}
	unchanged := len(each.Filter(fetched, seen.confirm))
	early := last != nil && !last.Due(began)
	// Then only DDL that has passed no sidecar can have outdated last, and the polls tell of that.
	sameToken := last != nil && unchanged == len(fetched) && last.describes(t) && last != refuted
	home := c.watcher.Polled(t.Home())
	if sameToken {
		if next := c.byPolls(home, began, services); next != nil {
			c.last = next
			return next, nil
		}
	}
	if early && !c.early.Allowed(began) {
		return nil, errTooOften
	}
	d, configurations, err := c.describe(ctx, t, services)
	if err != nil {
		return nil, err
	}
	seal, err := c.readSeal(ctx, t, home)
	if err != nil {
		return nil, err
	}
	now := time.Now()
	rest := schema.CheckEvery
	if early {
		c.early.Count(now, now.Sub(began))
	}
	if last != nil && last.description == d {
		rest = schema.RestAfter(now.Sub(began))
	}
	next := &snapshot{
		description: d, copies: seen.with(fetched, t), Freshness: schema.FreshnessOf(began, now, rest),
		profiles: &profiles{}, seal: seal, checked: began, home: home, configurations: configurations,
	}
	switch {
	case unchanged == 0:
	case !slices.Equal(last.versions, d.versions):
		// The change has passed no sidecar. The versions in the keys keep old results out of reach, but only until the
		// change is undone, so the token is ended too.
		_ = services.EndCatalog(ctx) // the other sidecars try too
	case unchanged == len(fetched):
		next.profiles = last.profiles
	}
	c.last = next
	return next, nil
}

// byPolls returns the successor of c.last if no shard has to be asked for it, and otherwise nil.
func (c *checker) byPolls(home schema.Polled, now time.Time, services Services) *snapshot {
	last := c.last
	_, changed := c.watcher.ChangedSince(last.checked)
	if !changed && !last.Due(now) {
		return last
	}
	next := *last
	next.checked = now
	next.home = home
	freshness, confirmed := c.watcher.Confirm(last.shards, last.sources, now)
	sameSecret := last.seal == nil || home.Secret != "" && home.Secret == c.secretVersion
	switch {
	case confirmed && sameSecret && !last.reconfigured(c.watcher) && last.byStamps == services.hasOlderPeer():
		next.Freshness = freshness
	case last.Due(now) || c.early.Allowed(now):
		return nil
	default:
		// Direct DDL comes too often to read the catalogs each time. It may be no more than a job's TRUNCATE, so last
		// goes on serving until it is due.
	}
	return &next
}

func (s Services) hasOlderPeer() bool { return s.HasOlderPeer != nil && s.HasOlderPeer() }

// readSeal reads the secret, so that all sidecars follow an operator's change of it.
func (c *checker) readSeal(ctx context.Context, t *topology.Topology, home schema.Polled) (*resultcache.Seal, error) {
	if t.Format() < enrolment.KeyedFormat {
		return nil, nil
	}
	secret, err := c.watcher.ResultSecret(ctx, t.Home())
	if err == nil && (c.seal == nil || secret != c.secret) {
		c.secret = secret
		c.seal, err = resultcache.NewSeal([]byte(secret), t.ID())
	}
	if err == nil {
		c.secretVersion = home.Secret
	}
	return c.seal, err
}

// describe returns the last description if the catalogs, the configurations and the enrolment are still as it says.
func (c *checker) describe(
	ctx context.Context, t *topology.Topology, services Services,
) (*description, map[string]configuration, error) {
	d := &description{scope: c.scope, format: t.Format(), since: t.Results().Since, shards: c.scope.shardsOf(t)}
	d.sources = make([]*schema.Snapshot, len(d.shards))
	read := make([]configuration, len(d.shards))
	var all errgroup.Group
	for i, shard := range d.shards {
		if c.last != nil {
			read[i] = c.last.configurations[shard]
		}
		all.Go(func() (err error) {
			if d.sources[i], err = c.watcher.RefreshWithResults(ctx, shard); err != nil {
				return err
			}
			read[i], err = read[i].refreshed(ctx, c.watcher, shard, d.sources[i])
			return err
		})
	}
	if err := all.Wait(); err != nil {
		return nil, nil, err
	}
	configurations := map[string]configuration{}
	for i, shard := range d.shards {
		configurations[shard] = read[i]
		d.configured = append(d.configured, read[i].version(read[0]))
	}
	d.byStamps = services.hasOlderPeer()
	if last := c.last; last != nil && last.describes(t) && last.hasInputsOf(d) {
		return last.description, configurations, nil
	}
	if c.last != nil {
		d.serial = c.last.serial + 1
	}
	d.derive(t, services.Usage)
	return d, configurations, nil
}
