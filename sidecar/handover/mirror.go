package handover

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
	"golang.org/x/sync/errgroup"

	"ringside/cache"
	"ringside/internal/failpoint"
	"ringside/sidecar/topology"
)

const (
	// The keys that have changed are copied again until that takes less than caughtUp, catchUps times at most.
	caughtUp = 30 * time.Millisecond
	catchUps = 8
	// longHold is from when on a hold is worth a warning.
	longHold = time.Second
	// manyChanged is from how many changed keys on they are copied before the scan goes on.
	manyChanged = 1 << 16
)

// mirror is one attempt to make the new owners of a hand-over hold exact copies of the keys that move, while the
// source serves them. verify.go has its checks.
type mirror struct {
	d         *driver
	t         *topology.Topology
	from      *redis.Client
	began     serverState // of the source
	token     string
	databases []int // from which keys move
	targets   map[place]*mirrored
	owners    primaries // the servers of the targets
	changes   *tracker  // nil: the source does not offer tracking, and all is copied while commands wait
	placer    *placer
	opened    []*redis.Client // of databases other than 0
}

// mirrored is one destination of a mirror.
type mirrored struct {
	*destination
	originals, copies *redis.Client // of its database on the source and on the new owner
	transfer          *transfer
	state             serverState // at the last check

	mu       sync.Mutex // guards the following
	streams  map[string]struct{}
	large    map[string]struct{} // keys that filled a batch alone when they were last copied
	expiring expiring
	listed   int64 // copies, all of which the ledger lists unless the destination may evict
}

// mayEvict reports whether the destination may lose copies, its ledger and its claim without harm to the attempt.
func (to *mirrored) mayEvict() bool { return to.transfer.allowed.granted() }

// errConcluded says that a claim is final: the hand-over is over for this driver, one way or the other.
var errConcluded = errors.New("the hand-over was sealed or cancelled by another driver")

// newMirror takes the claims, which shuts earlier drivers out, and discards their copies: what has changed since they
// stopped is not known. It must be closed.
func (d *driver) newMirror(
	ctx context.Context, t *topology.Topology, from *redis.Client, all []*destination,
) (_ *mirror, err error) {
	m := &mirror{
		d: d, t: t, from: from, token: rand.Text(), databases: databasesOf(t, d.h),
		targets: map[place]*mirrored{}, owners: primariesOf(all), placer: newPlacer(t),
	}
	defer func() {
		if err != nil {
			m.close()
		}
	}()
	for _, dest := range all {
		if now, err := dest.setClaim(ctx, m.token, false); err != nil {
			return nil, err
		} else if now != m.token {
			return nil, errConcluded
		}
	}
	if err := d.requireOpen(ctx, from); err != nil { // a seal may have been evicted
		return nil, err
	}
	rooms := map[string]*room{}
	for _, dest := range all {
		if err := d.discard(ctx, t, dest, m.token); err != nil {
			return nil, err
		}
		if rooms[dest.name] == nil {
			allowed, err := d.c.allowanceOf(ctx, t, dest.name)
			if err != nil {
				return nil, err
			}
			rooms[dest.name] = &room{name: dest.name, client: dest.client, allowed: allowed}
		}
		if err := m.add(ctx, dest, rooms[dest.name]); err != nil {
			return nil, err
		}
	}
	if m.began, err = readState(ctx, from, d.h.From); err != nil {
		return nil, err
	}
	cfg, err := d.c.deps.Servers.Config(d.h.From)
	if err != nil {
		return nil, serverError(d.h.From, err)
	}
	cfg.RunID = d.h.RunID
	placer, anyName := newPlacer(t), len(t.MovingDatabases(d.h)) > 0
	m.changes, err = d.c.track(ctx, cfg, func(key string) bool {
		return anyName || placer.newOwner(d.h, 0, key) != ""
	})
	if err != nil && !cache.IsMissing(err) {
		return nil, err
	}
	return m, nil
}

func (m *mirror) add(ctx context.Context, dest *destination, room *room) error {
	at, h := place{dest.name, dest.db}, m.d.h
	one := &mirrored{
		destination: dest, originals: m.from, copies: dest.client,
		streams: map[string]struct{}{}, large: map[string]struct{}{}, expiring: expiring{},
	}
	var err error
	if at.db > 0 {
		if one.originals, err = m.open(place{h.From, at.db}, h.RunID); err != nil {
			return err
		}
		if one.copies, err = m.open(at, m.t.Caches[m.t.CacheIndex(at.server)].RunID); err != nil {
			return err
		}
		if err := requireEmpty(ctx, one.copies, at); err != nil {
			return err
		}
	}
	one.transfer = &transfer{
		c: m.d.c, from: one.originals, to: dest.client, fromName: h.From, toName: dest.name, db: dest.db,
		guard: dest.claim, token: m.token, ledger: dest.ledger, epoch: m.d.c.epoch, room: room, allowed: room.allowed,
	}
	if one.mayEvict() {
		one.transfer.noTouch.Store(true)
		one.transfer.reclaim = (&reclaimer{d: m.d, from: m.from, to: dest, token: m.token}).reclaim
	}
	m.targets[at] = one
	one.state, err = readState(ctx, dest.client, dest.name)
	return err
}

func (m *mirror) open(at place, runID string) (*redis.Client, error) {
	client, err := m.d.c.openDatabase(at.server, runID, at.db)
	if err == nil {
		m.opened = append(m.opened, client)
	}
	return client, err
}

func (m *mirror) close() {
	if m.changes != nil {
		m.changes.close()
	}
	for _, client := range m.opened {
		_ = client.Close() // nothing is under way
	}
}

// pass says what becomes of the changed keys in one catch-up.
type pass uint8

const (
	allKeys   pass = iota
	smallKeys      // large keys wait for a later pass
	lastPass       // commands are held: no key may change any more
)

// follow copies all keys, and then those that have changed until few do.
func (m *mirror) follow(ctx context.Context) error {
	if m.changes == nil {
		return m.copyLibraries(ctx)
	}
	if err := m.scan(ctx, true); err != nil {
		return err
	}
	if err := m.copyLibraries(ctx); err != nil {
		return err
	}
	if err := m.verify(ctx, false); err != nil {
		return err
	}
	// A large key that changes all the time, such as a long queue, has to be copied in the hold whatever is done now.
	// The passes without it leave the hold little else to do.
	took, err := m.converge(ctx, allKeys)
	if err != nil || took < caughtUp {
		return err
	}
	if took > longHold {
		m.d.c.log.Warn("keys change as fast as they are copied, so commands on them will wait for about so long",
			"from", m.d.h.From, "wait", took, "large_keys", m.largeKeys())
	}
	_, err = m.converge(ctx, smallKeys)
	return err
}

// converge catches up until that is quick or gets no quicker, and returns how long it took the last time.
func (m *mirror) converge(ctx context.Context, p pass) (took time.Duration, err error) {
	for range catchUps {
		before, began := took, time.Now()
		err = m.catchUp(ctx, p)
		if took = time.Since(began); err != nil || took < caughtUp || before > 0 && took > before*9/10 {
			break
		}
	}
	return took, err
}

// largeKeys names a few.
func (m *mirror) largeKeys() string {
	var large tally
	for _, to := range m.targets {
		for key := range to.large {
			large.addIn(to.db, key)
		}
	}
	return large.strays().Names
}

// awaitReplicas lets the replicas work off the copy, so that the hold has to wait only for the last changes.
func (m *mirror) awaitReplicas(ctx context.Context) error {
	began := time.Now()
	waiting, cancel := context.WithTimeout(ctx, copyPatience) // the names of changed keys pile up meanwhile
	defer cancel()
	err := m.d.awaitReplicas(waiting, m.owners.and(m.d.h.From, m.from))
	if err == nil && m.changes != nil && time.Since(began) > caughtUp {
		_, err = m.converge(ctx, smallKeys)
	}
	return err
}

// reclaim puts evicted claims back, which cannot be done in the hold.
func (m *mirror) reclaim(ctx context.Context) error {
	for _, to := range m.targets {
		if !to.mayEvict() {
			continue
		}
		if err := to.transfer.reclaim(ctx); err != nil {
			return err
		}
	}
	return nil
}

// finish makes the copies exact and seals them. No command may reach the keys on the source any more.
func (m *mirror) finish(ctx context.Context) error {
	began := time.Now()
	if m.changes == nil {
		if err := m.scan(ctx, false); err != nil {
			return err
		}
	} else {
		// The last changes may use the reserve. A stop for them would cancel the hold, and the next one would end
		// alike.
		for _, to := range m.targets {
			to.transfer.room = nil
		}
		if err := m.noteUntracked(ctx); err != nil {
			return err
		}
		if err := m.catchUp(ctx, lastPass); err != nil {
			return err
		}
	}
	if err := m.verify(ctx, true); err != nil {
		return err
	}
	return m.seal(ctx, replicaPatience+time.Since(began)) // a large key takes a replica as long as it took its primary
}

// seal seals the exact copies, on the replicas too. One seal lets any driver switch. So before the first one, the new
// owners' replicas must have all copies, and those of the source must know of the hold.
func (m *mirror) seal(ctx context.Context, patience time.Duration) error {
	if err := m.owners.and(m.d.h.From, m.from).replicated(ctx, m.t, patience); err != nil {
		return err
	}
	failpoint.At(failpoint.KeysExact)
	for _, to := range m.targets {
		if err := to.seal(ctx, m.token); err != nil {
			return err
		}
	}
	failpoint.At(failpoint.KeysSealed)
	return m.owners.replicated(ctx, m.t, replicaPatience)
}

func (m *mirror) copyLibraries(ctx context.Context) error {
	for _, name := range targetsOf(m.t, m.d.h) {
		if !getsWhole(m.t, m.d.h, name) {
			continue
		}
		to, err := m.d.c.client(m.t, name, "")
		if err == nil {
			err = libraries{from: m.from, to: to, fromName: m.d.h.From, toName: name}.copy(ctx)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// scan copies all keys that move. While the source serves them, it keeps to Config.Rate.
func (m *mirror) scan(ctx context.Context, serving bool) error {
	for _, db := range m.databases {
		source := m.from
		if db > 0 {
			source = m.targets[place{serverOf(m.t, db), db}].originals
		}
		err := cache.EachPage(ctx, source, "", func(names []string) (bool, error) {
			moving, n := m.byTarget(names, db)
			m.d.set(func(p *Progress) { p.Scanned += int64(len(names)) })
			if serving && !m.d.pace.wait(ctx, float64(n)+scanShare*float64(len(names))) {
				return false, context.Cause(ctx)
			}
			if !serving {
				return true, m.copy(ctx, moving, lastPass)
			}
			err := m.copy(ctx, moving, allKeys)
			if err == nil && m.changes.note() > manyChanged {
				err = m.catchUp(ctx, smallKeys)
			}
			return true, err
		})
		if err != nil {
			return serverError(m.d.h.From, err)
		}
	}
	m.d.c.metrics.rounds.Inc()
	m.d.set(func(p *Progress) { p.Rounds++ })
	return nil
}

// catchUp copies the keys that have changed. Tracking does not say their database, so each name counts in all that
// move: where it has not changed, it is copied once more or found absent.
func (m *mirror) catchUp(ctx context.Context, p pass) error {
	changed, flushed, err := m.changes.take(ctx)
	if err == nil && flushed {
		err = m.addFlushed(ctx, changed, p == lastPass)
	}
	if err != nil {
		return err
	}
	for _, to := range m.targets {
		to.expiring.addDue(changed, time.Now())
	}
	moving, _ := m.byTarget(slices.Collect(maps.Keys(changed)), m.databases...)
	return m.copy(ctx, moving, p)
}

// byTarget picks the keys that move from some databases, by their destination, and counts them.
func (m *mirror) byTarget(keys []string, databases ...int) (moving map[*mirrored][]string, n int) {
	moving = map[*mirrored][]string{}
	for _, db := range databases {
		for _, key := range keys {
			if to := m.targets[place{m.placer.newOwner(m.d.h, db, key), db}]; to != nil {
				moving[to] = append(moving[to], key)
				n++
			}
		}
	}
	return moving, n
}

// copy brings keys up to date on their new owners. A large key is a batch of its own, so that the source can read one
// while the new owner stores another.
func (m *mirror) copy(ctx context.Context, moving map[*mirrored][]string, p pass) error {
	jobs, ctx := errgroup.WithContext(ctx)
	jobs.SetLimit(m.d.c.cfg.Parallel)
	for to, keys := range moving {
		small, large := to.bySize(keys)
		if p == smallKeys {
			m.changes.note(large...)
			large = nil
		}
		batches := slices.AppendSeq(slices.Collect(slices.Chunk(large, 1)), slices.Chunk(small, m.d.c.cfg.Batch))
		for _, batch := range batches {
			jobs.Go(func() error {
				parcels, err := to.transfer.copy(ctx, batch)
				if err != nil {
					return err
				}
				return m.account(to, parcels, p)
			})
		}
	}
	return jobs.Wait()
}

func (to *mirrored) bySize(keys []string) (small, large []string) {
	to.mu.Lock()
	defer to.mu.Unlock()
	for _, key := range keys {
		if _, is := to.large[key]; is {
			large = append(large, key)
		} else {
			small = append(small, key)
		}
	}
	return small, large
}

func (m *mirror) account(to *mirrored, parcels []parcel, in pass) error {
	to.mu.Lock()
	defer to.mu.Unlock()
	var carried int64
	now := time.Now()
	for _, p := range parcels {
		switch p.outcome {
		case copyNew:
			carried++
			to.listed++
		case copyDropped:
			to.listed--
		case copyThere:
			return stop("key %s is on both %s and %s, and neither is overwritten: "+
				"delete the wrong one there with redis-cli", quotedIn(to.db, p.key), m.d.h.From, to.name)
		case copyChanged:
			if in == lastPass {
				return fmt.Errorf("key %s is changed by a client that does not go through ringside",
					quotedIn(to.db, p.key))
			}
			m.changes.note(p.key)
		}
		to.expiring.note(p, now)
		include(to.streams, p.key, p.kind == "stream")
		include(to.large, p.key, p.bytes >= int64(m.d.c.cfg.BatchBytes))
	}
	m.d.c.metrics.carried.Add(float64(carried))
	m.d.set(func(p *Progress) { p.Carried += carried })
	return nil
}

// include adds a key to a set, or takes it out.
func include(set map[string]struct{}, key string, in bool) {
	if in {
		set[key] = struct{}{}
	} else {
		delete(set, key)
	}
}
