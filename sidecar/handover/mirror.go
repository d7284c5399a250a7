package handover

import (
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
	"golang.org/x/sync/errgroup"

	"ringside/cache"
	"ringside/ring"
	"ringside/sidecar/topology"
)

const (
	// The keys that have changed are copied again until that takes less than caughtUp, catchUps times at most.
	caughtUp = 30 * time.Millisecond
	catchUps = 8
	// manyChanged is from how many changed keys on they are copied before the scan goes on.
	manyChanged = 1 << 16
	// verifiedInHold bounds the ledger that is checked for evictions while commands wait.
	verifiedInHold = 100_000
)

// mirror is one attempt to make the new owners of a hand-over hold exact copies of the keys that move, while the
// source serves them.
type mirror struct {
	d       *driver
	t       *topology.Topology
	from    *redis.Client
	token   string
	targets map[string]*mirrored // by the name of the server
	changes *tracker             // nil: the source does not offer tracking, and all is copied while commands wait
	hasher  *ring.Hasher

	mu      sync.Mutex // guards streams
	streams map[string]struct{}
}

// mirrored is one destination of a mirror.
type mirrored struct {
	*destination
	transfer *transfer
	replID   string
	evicted  int64 // keys that the server had evicted at the last check
}

// errConcluded says that a claim is final: the hand-over is over for this driver, one way or the other.
var errConcluded = errors.New("the hand-over was sealed or cancelled by another driver")

// newMirror takes the claims, which shuts earlier drivers out, and discards their copies: what has changed since they
// stopped is not known. It must be closed.
func (d *driver) newMirror(ctx context.Context, t *topology.Topology, from *redis.Client, all []*destination) (*mirror, error) {
	m := &mirror{d: d, t: t, from: from, token: rand.Text(), targets: map[string]*mirrored{}, hasher: ring.NewHasher(), streams: map[string]struct{}{}}
	for _, dest := range all {
		if now, err := dest.setClaim(ctx, m.token, false); err != nil {
			return nil, err
		} else if now != m.token {
			return nil, errConcluded
		}
		if err := dest.discard(ctx, m.token); err != nil {
			return nil, err
		}
		one := &mirrored{destination: dest, transfer: &transfer{
			c: d.c, from: from, to: dest.client, fromName: d.h.From, toName: dest.name,
			guard: dest.claim, token: m.token, ledger: dest.ledger, epoch: d.c.epoch,
			room: &room{name: dest.name, client: dest.client},
		}}
		var err error
		if one.replID, one.evicted, err = one.state(ctx); err != nil {
			return nil, err
		}
		m.targets[dest.name] = one
	}
	cfg, err := d.c.deps.Servers.Config(d.h.From)
	if err != nil {
		return nil, serverError(d.h.From, err)
	}
	cfg.RunID = d.h.RunID
	hasher := ring.NewHasher()
	m.changes, err = d.c.track(ctx, cfg, func(key string) bool {
		duty, _ := dutyOf(t, d.h, hasher, key)
		return duty == carry
	})
	if err != nil && !cache.IsMissing(err) {
		return nil, err
	}
	return m, nil
}

func (m *mirror) close() {
	if m.changes != nil {
		m.changes.close()
	}
}

// follow copies all keys, and then those that have changed until few do.
func (m *mirror) follow(ctx context.Context) error {
	if m.changes == nil {
		return nil
	}
	if err := m.scan(ctx, true); err != nil {
		return err
	}
	if err := m.verify(ctx, false); err != nil {
		return err
	}
	for range catchUps {
		began := time.Now()
		if err := m.catchUp(ctx); err != nil || time.Since(began) < caughtUp {
			return err
		}
	}
	return nil
}

// finish makes the copies exact and seals them. No command may reach the keys on the source any more.
func (m *mirror) finish(ctx context.Context) error {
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
		if err := m.noteGroups(ctx); err != nil {
			return err
		}
		if err := m.catchUp(ctx); err != nil {
			return err
		}
	}
	if err := m.verify(ctx, true); err != nil {
		return err
	}
	for _, to := range m.targets {
		if err := to.seal(ctx, m.token); err != nil {
			return err
		}
	}
	return nil
}

// scan copies all keys that move. While the source serves them, it keeps to Config.Rate.
func (m *mirror) scan(ctx context.Context, serving bool) error {
	err := cache.EachPage(ctx, m.from, "", func(names []string) (bool, error) {
		moving, n := m.byTarget(names)
		m.d.set(func(p *Progress) { p.Scanned += int64(len(names)) })
		if serving && !m.d.pace.wait(ctx, float64(n)+scanShare*float64(len(names))) {
			return false, context.Cause(ctx)
		}
		err := m.copy(ctx, moving, false)
		if err == nil && serving && m.changes.note() > manyChanged {
			err = m.catchUp(ctx)
		}
		return true, err
	})
	if err == nil {
		m.d.c.metrics.rounds.Inc()
		m.d.set(func(p *Progress) { p.Rounds++ })
	}
	return serverError(m.d.h.From, err)
}

func (m *mirror) catchUp(ctx context.Context) error {
	waiting, cancel := context.WithTimeout(ctx, m.d.c.cfg.StepTimeout)
	defer cancel()
	keys, err := m.changes.take(waiting)
	if err != nil {
		return serverError(m.d.h.From, err)
	}
	moving, _ := m.byTarget(keys)
	return m.copy(ctx, moving, m.d.get().Step == topology.Held)
}

// byTarget picks the keys that move, by the name of their new owner, and counts them.
func (m *mirror) byTarget(keys []string) (moving map[string][]string, n int) {
	moving = map[string][]string{}
	for _, key := range keys {
		if duty, to := dutyOf(m.t, m.d.h, m.hasher, key); duty == carry {
			moving[to] = append(moving[to], key)
			n++
		}
	}
	return moving, n
}

// copy brings keys up to date on their new owners. last: there will be no further round for those that change
// meanwhile.
func (m *mirror) copy(ctx context.Context, moving map[string][]string, last bool) error {
	jobs, ctx := errgroup.WithContext(ctx)
	jobs.SetLimit(m.d.c.cfg.Parallel)
	for to, keys := range moving {
		for batch := range slices.Chunk(keys, m.d.c.cfg.Batch) {
			jobs.Go(func() error {
				parcels, err := m.targets[to].transfer.copy(ctx, batch)
				if err != nil {
					return err
				}
				return m.account(to, parcels, last)
			})
		}
	}
	return jobs.Wait()
}

func (m *mirror) account(to string, parcels []parcel, last bool) error {
	var carried int64
	for _, p := range parcels {
		switch p.outcome {
		case copyNew:
			carried++
		case copyThere:
			return stop("key %s is on both %s and %s, and neither is overwritten: delete the wrong one there with redis-cli", quoted(p.key), m.d.h.From, to)
		case copyChanged:
			if last || m.changes == nil {
				return errors.New("key " + quoted(p.key) + " is changed by a client that does not go through ringside")
			}
			m.changes.note(p.key)
		}
		if p.kind == "stream" {
			m.mu.Lock()
			m.streams[p.key] = struct{}{}
			m.mu.Unlock()
		}
	}
	m.d.c.metrics.carried.Add(float64(carried))
	m.d.set(func(p *Progress) { p.Carried += carried })
	return nil
}

// noteGroups counts the streams as changed that have consumer groups, or had some when they were copied: tracking is
// silent on XREADGROUP, XACK, XCLAIM and XGROUP.
func (m *mirror) noteGroups(ctx context.Context) error {
	moving, _ := m.byTarget(slices.Collect(maps.Keys(m.streams)))
	for to, keys := range moving {
		for batch := range slices.Chunk(keys, m.d.c.cfg.Batch) {
			for server, client := range map[string]*redis.Client{m.d.h.From: m.from, to: m.targets[to].client} {
				grouped, err := m.d.c.scripts.grouped.Run(ctx, client, batch).StringSlice()
				if err != nil {
					return serverError(server, err)
				}
				m.changes.note(grouped...)
			}
		}
	}
	return nil
}

// verify makes sure that no destination has lost copies: by a resync, or by evicting them.
func (m *mirror) verify(ctx context.Context, held bool) error {
	for _, to := range m.targets {
		replID, evicted, err := to.state(ctx)
		switch {
		case err != nil:
			return err
		case replID != to.replID:
			return serverError(to.name, errors.New("its data may have been replaced while keys were copied to it"))
		case evicted == to.evicted, held && m.d.get().Carried > verifiedInHold:
			continue
		}
		to.evicted = evicted
		if err := m.findEvicted(ctx, to); err != nil {
			return err
		}
	}
	return nil
}

// findEvicted fails if a key of the ledger is missing on the destination although the source has it for long.
func (m *mirror) findEvicted(ctx context.Context, to *mirrored) error {
	full := stop("%s evicts the keys that it gets from %s: give it more memory", to.name, m.d.h.From)
	if n, err := to.client.Exists(ctx, to.ledger).Result(); err != nil {
		return serverError(to.name, err)
	} else if n == 0 && m.d.get().Carried > 0 && len(m.targets) == 1 {
		return full
	}
	for cursor := uint64(0); ; {
		keys, next, err := to.client.SScan(ctx, to.ledger, cursor, "", pageKeys).Result()
		if err == nil && len(keys) > 0 {
			keys, err = m.d.c.scripts.living.Run(ctx, to.client, keys, false).StringSlice()
		}
		if err != nil {
			return serverError(to.name, err)
		}
		if len(keys) > 0 {
			if keys, err = m.d.c.scripts.living.Run(ctx, m.from, keys, true).StringSlice(); err != nil {
				return serverError(m.d.h.From, err)
			} else if len(keys) > 0 {
				return full
			}
		}
		if cursor = next; cursor == 0 {
			return nil
		}
	}
}

// state returns what tells whether a destination may have lost keys.
func (m *mirrored) state(ctx context.Context) (replID string, evicted int64, err error) {
	pipe := m.client.Pipeline()
	replication, stats := pipe.Info(ctx, "replication"), pipe.Info(ctx, "stats")
	if _, err := pipe.Exec(ctx); err != nil {
		return "", 0, serverError(m.name, err)
	}
	return cache.InfoField(replication.Val(), "master_replid"), cache.InfoNumber(stats.Val(), "evicted_keys"), nil
}
