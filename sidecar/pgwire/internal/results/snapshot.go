package results

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"ringside/internal/resultcache"
	"ringside/internal/sql/cacheable"
	"ringside/internal/tabletoken"
	"ringside/sidecar/pgwire/internal/task"
	"ringside/sidecar/topology"
)

// retryAfter is the pause after a check that has failed.
const retryAfter = 250 * time.Millisecond

// snapshot is what the shards' catalogs said after the token of the catalogs had a certain value.
type snapshot struct {
	*description
	token []byte
	freshness
	profiles map[profileKey]*profileEntry
}

// description is the part of a snapshot that lasts for as long as the catalogs and the enrolment do. It is immutable.
type description struct {
	since    uint64   // topology.Results.Since
	shards   []string // the home shard first
	stamps   []string // by shard
	defaults string   // of the roles' default settings
	schema   *cacheable.Schema

	catalog resultcache.Token
	tables  []table // in the order of the topology's records
}

// table is an enrolled table.
type table struct {
	token resultcache.Token
	usage *tabletoken.Counter
}

// describes reports whether d is of the enrolment and the shards of t.
func (d *description) describes(t *topology.Topology) bool {
	return d.since == t.Results().Since && len(d.shards) == len(t.Shards) && d.shards[0] == t.Home() &&
		!slices.ContainsFunc(t.Shards, func(s topology.Shard) bool { return !slices.Contains(d.shards, s.Name) })
}

// snapshots keeps the snapshot up to date while statements ask for it.
type snapshots struct {
	deps *Deps

	current *snapshot // nil: none
	stale   bool      // a reader has found another token than that of current
	// sessionsFrom is when the roles' default settings were last seen to change. Older sessions may have other ones.
	sessionsFrom time.Time

	check    shared
	failed   time.Time
	early    earlyChecks
	obstacle string // of the last check
	lookup   resultcache.Lookup
	link     resultcache.Link
	by       *topology.Topology // of the check under way
}

const beingRead = "the system catalogs are being read"

// get returns the snapshot for t, or why there is none. It may wait for a check.
func (s *snapshots) get(t *topology.Topology, waiter *task.Task) (*snapshot, string) {
	for tries := 0; ; tries++ {
		now, last := s.deps.Runner.Now(), s.current
		valid := last != nil && !s.stale && last.describes(t) && last.valid(now)
		wanted := last == nil || last.due(now) || !valid && s.early.allowed(now)
		if wanted && !s.check.running() && now.Sub(s.failed) >= retryAfter {
			s.begin(t, now)
		}
		switch {
		case valid:
			return last, ""
		case s.obstacle != "":
			return nil, s.obstacle
		case tries == 2: // the first wait may have been for a check that began too early
			return nil, beingRead
		}
		s.check.await(waiter, now)
	}
}

// outdate notes that a reader has found another token than that of old.
func (s *snapshots) outdate(old *snapshot) { s.stale = s.stale || s.current == old }

// begin starts a check, with the token.
func (s *snapshots) begin(t *topology.Topology, now time.Time) {
	if s.link == nil {
		s.link = s.deps.NewLink(&s.lookup, s.gotToken)
		s.lookup.Tokens = []*resultcache.Token{{Key: tabletoken.Catalog.Key()}}
	}
	if now.Sub(s.failed) > 4*retryAfter {
		s.obstacle = "" // it is too old to keep a statement from waiting
	}
	s.check.began, s.by, s.lookup.Since = now, t, t.Results().Since
	s.link.Find()
}

func (s *snapshots) gotToken() {
	if s.lookup.Outcome == resultcache.Bypass {
		s.fail(s.lookup.Reason)
		return
	}
	if s.deps.Runner.Abandoned() {
		return
	}
	var last *description
	if s.current != nil && s.current.describes(s.by) {
		last = s.current.description
	}
	// What has changed under the same token has passed no sidecar. The stamp in the keys keeps old results out of
	// reach, but only until the change is undone, so the token is ended too.
	direct := last != nil && bytes.Equal(s.current.token, s.lookup.Stamps)
	t := s.by
	s.deps.Runner.Go(func(ctx context.Context) {
		var next *description
		var err error
		began := time.Now()
		if p := s.deps.Panics.Run(func() { next, err = s.describe(ctx, t, last) }); p != nil {
			err = p
		}
		took := time.Since(began)
		if err == nil && direct && next != last {
			_ = s.deps.EndCatalog(ctx) // the other sidecars try too
		}
		s.deps.Runner.Submit(func() { s.install(next, took, err) })
	})
}

func (s *snapshots) fail(obstacle string) {
	s.failed, s.obstacle = s.deps.Runner.Now(), obstacle
	s.check.end()
}

func (s *snapshots) install(d *description, took time.Duration, err error) {
	if err != nil {
		if s.obstacle == "" {
			s.deps.Log.Warn("no results are cached for now", "error", err)
		}
		s.fail("the system catalogs of a shard cannot be read")
		return
	}
	last, next := s.current, &snapshot{description: d, token: bytes.Clone(s.lookup.Stamps)}
	now, rest := s.deps.Runner.Now(), checkEvery
	if last != nil && !last.due(s.check.began) {
		s.early.count(now, took)
	}
	if last != nil && last.description == d {
		rest = restAfter(took)
		if bytes.Equal(last.token, next.token) {
			next.profiles = last.profiles
		}
	} else if last == nil || last.defaults != d.defaults {
		s.sessionsFrom = now
		s.deps.RenewSessions()
	}
	if next.freshness = freshnessOf(s.check.began, now, rest); next.profiles == nil {
		next.profiles = map[profileKey]*profileEntry{}
	}
	s.current, s.stale, s.obstacle = next, false, ""
	s.check.end()
}

// describe returns last if the catalogs are still as it says, and otherwise reads them. It runs off the loop.
func (s *snapshots) describe(ctx context.Context, t *topology.Topology, last *description) (*description, error) {
	d := &description{since: t.Results().Since, shards: []string{t.Home()}, stamps: make([]string, len(t.Shards))}
	for _, sh := range t.Shards {
		if sh.Name != t.Home() {
			d.shards = append(d.shards, sh.Name)
		}
	}
	if last != nil {
		err := d.onEach(func(i int, shard string) (err error) {
			d.stamps[i], err = s.deps.Shards.CatalogStamp(ctx, shard)
			return err
		})
		if err != nil || slices.Equal(d.stamps, last.stamps) {
			return last, err
		}
	}
	encoded := make([][]byte, len(d.shards))
	err := d.onEach(func(i int, shard string) (err error) {
		d.stamps[i], encoded[i], err = s.deps.Shards.ResultCatalog(ctx, shard)
		return err
	})
	catalogs, defaults := make([]*cacheable.Catalog, len(encoded)), make([]string, len(encoded))
	for i := 0; err == nil && i < len(encoded); i++ {
		catalogs[i] = &cacheable.Catalog{}
		err = json.Unmarshal(encoded[i], catalogs[i])
		defaults[i] = catalogs[i].Defaults
	}
	if err != nil {
		return nil, err
	}
	d.defaults = strings.Join(defaults, " ")
	d.schema = cacheable.NewSchema(catalogs[0], catalogs[1:], d.enrol(t, s.deps.Usage))
	return d, nil
}

// onEach calls ask for all shards at once, and returns the first error.
func (d *description) onEach(ask func(i int, shard string) error) error {
	errs := make([]error, len(d.shards))
	var all sync.WaitGroup
	for i, shard := range d.shards {
		all.Go(func() { errs[i] = ask(i, shard) })
	}
	all.Wait()
	for i, err := range errs {
		if err != nil {
			return fmt.Errorf("reading the system catalogs of shard %s: %w", d.shards[i], err)
		}
	}
	return nil
}

// enrol gives d the tokens of t's records, and returns those as package cacheable wants them.
func (d *description) enrol(t *topology.Topology, usage *tabletoken.Usage) (enrolled []cacheable.Enrolled) {
	d.catalog = resultcache.Token{Key: tabletoken.Catalog.Key(), Near: t.Token(tabletoken.Catalog).NearReads}
	for _, record := range t.Results().Tables {
		id := tabletoken.Of(record.Name)
		e := cacheable.Enrolled{Name: record.Name, Token: string(id)}
		switch record.State {
		case topology.CacheOn:
		case topology.CacheLeaving:
			e.Obstacle = "is being taken out of the cache"
		default:
			e.Obstacle = "is paused, since it was written more than read"
		}
		enrolled = append(enrolled, e)
		d.tables = append(d.tables, table{resultcache.Token{Key: id.Key(), Near: record.NearReads}, usage.Of(id)})
	}
	return enrolled
}
