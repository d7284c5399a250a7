package handover

import (
	"context"
	"crypto/rand"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/internal/each"
	"ringside/sidecar/topology"
)

const (
	// sampledKeys is how many names of a server a trial looks at. What it finds is scaled to all of them.
	sampledKeys = 10_000
	// triedBytes bounds the keys that a trial copies.
	triedBytes = 256 << 10
	// ledgerBytes is about what the ledger needs for a key beside its name.
	ledgerBytes = 48
	// So many keys can be found among so many, and be carried, while commands wait.
	heldKeys  = 20_000
	heldNames = 500_000
)

// Newcomer is a server of a trial that the topology in use does not have yet.
type Newcomer struct {
	cache.ServerConfig
	Emptied bool // what it holds now will be deleted
}

// Try finds out, before a change is committed, whether the hand-overs that it begins can be carried out: the servers'
// commands and rights, a key of each type from each source to each new owner, and the memory of the new owners. For a
// whole database also that its new server has that database, empty, and can take the function libraries. next is
// the topology after the change. The error is a *StopError, or says which server could not be asked.
func (c *Carrier) Try(ctx context.Context, next *topology.Topology, newcomer *Newcomer) error {
	begun := each.Filter(next.Handovers, func(h topology.Handover) bool { return h.Since == next.Epoch })
	return c.tryHandovers(ctx, next, begun, newcomer)
}

// trial is one call of Try.
type trial struct {
	c        *Carrier
	t        *topology.Topology
	newcomer *Newcomer
	clients  map[place]*redis.Client
}

// place is one database of one server.
type place struct {
	server string
	db     int
}

func (c *Carrier) tryHandovers(ctx context.Context, t *topology.Topology, all []topology.Handover, newcomer *Newcomer) error {
	tr := &trial{c: c, t: t, newcomer: newcomer, clients: map[place]*redis.Client{}}
	defer func() {
		for _, client := range tr.clients {
			_ = client.Close() // nothing is under way
		}
	}()
	needs, lasting := map[string]int64{}, map[string]int64{}
	for _, h := range all {
		s, err := tr.source(ctx, h)
		if err != nil {
			return err
		}
		for to, bytes := range s.bytes {
			needs[to] += bytes
			lasting[to] += int64(float64(bytes) * (1 - s.expiring))
		}
	}
	for to, bytes := range needs {
		if newcomer != nil && newcomer.Name == to && newcomer.Emptied {
			continue // the sidecar that lets it join tries again
		}
		if err := tr.room(ctx, to, bytes, lasting[to]); err != nil {
			return err
		}
	}
	return nil
}

// room tries the memory of a new owner for so many bytes. If it may evict, only those of keys without a TTL count.
func (tr *trial) room(ctx context.Context, to string, bytes, lasting int64) error {
	clientOf := func(name string) (*redis.Client, error) { return tr.client(name, 0) }
	client, err := clientOf(to)
	if err != nil {
		return err
	}
	allowed, err := tr.c.allowanceIn(ctx, tr.t, to, clientOf)
	if err != nil {
		return err
	}
	if allowed.granted() {
		bytes = lasting
	}
	return (&room{name: to, client: client, allowed: allowed}).take(ctx, bytes)
}

// client returns a client of the process that the trial's topology names.
func (tr *trial) client(name string, db int) (*redis.Client, error) {
	at := place{name, db}
	if client := tr.clients[at]; client != nil {
		return client, nil
	}
	cfg, err := tr.c.deps.Servers.Config(name)
	if tr.newcomer != nil && tr.newcomer.Name == name {
		cfg, err = tr.newcomer.ServerConfig, nil
	}
	if err != nil {
		return nil, serverError(name, err)
	}
	cfg.RunID = tr.t.Caches[tr.t.CacheIndex(name)].RunID
	tr.clients[at] = tr.c.deps.Servers.OpenDatabase(cfg, db, tr.c.cfg.StepTimeout)
	return tr.clients[at], nil
}

// sample is what a source is to give, as estimated.
type sample struct {
	names, moving, tagged int64
	expiring              float64            // the share of its keys that have a TTL
	bytes                 map[string]int64   // by new owner
	examples              map[example]string // the name of a small key for each
}

// example is a type of key that goes to a place.
type example struct {
	to   place
	kind string
}

func (tr *trial) source(ctx context.Context, h topology.Handover) (*sample, error) {
	from, err := tr.client(h.From, 0)
	if err != nil {
		return nil, err
	}
	facts, err := cache.Examine(ctx, from)
	if err != nil {
		return nil, serverError(h.From, err)
	}
	if facts.Replica {
		return nil, stop("%s cannot hand its keys over: it is a replica", h.From)
	}
	if lacks := (cache.Fitness{Unfit: facts.Unfit, NoHandover: facts.NoHandover}).Lacks(); lacks != "" {
		return nil, stop("%s cannot hand its keys over: %s", h.From, lacks)
	}
	s := &sample{bytes: map[string]int64{}, examples: map[example]string{}}
	s.expiring = float64(facts.Usage.Expiring) / float64(max(facts.Usage.Keys, 1))
	for _, db := range databasesOf(tr.t, h) {
		if err := tr.sample(ctx, s, h, db); err != nil {
			return nil, err
		}
	}
	if err := s.fitsHold(tr.t.Format(), h.From, facts.NoTracking); err != nil {
		return nil, err
	}
	for _, to := range targetsOf(tr.t, h) {
		if err := tr.route(ctx, s, h, to); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// fitsHold refuses a hand-over that would have to carry more keys than it can while commands wait.
func (s *sample) fitsHold(format int, from, noTracking string) error {
	switch {
	case format == topology.Format1 && s.tagged > 0 && (s.tagged > heldKeys || s.names > heldNames):
		return stop("about %d keys with a {tag} move from %s, and in cluster format 1 so many cannot change owner at one "+
			"instant: run `ringside cluster upgrade` first", s.tagged, from)
	case format > topology.Format1 && noTracking != "" && (s.moving > heldKeys || s.names > heldNames):
		return stop("%s cannot hand over about %d of its %d keys: %s", from, s.moving, s.names, noTracking)
	}
	return nil
}

// sample adds to s what one database of a source is to give.
func (tr *trial) sample(ctx context.Context, s *sample, h topology.Handover, db int) error {
	from, err := tr.client(h.From, db)
	if err != nil {
		return err
	}
	placer := newPlacer(tr.t)
	var moving, tagged int64
	bytesTo := map[string]int64{}
	scale, err := measure(ctx, from, func(key string) bool {
		return placer.newOwner(h, db, key) != ""
	}, func(key, kind string, bytes int64) {
		to := placer.newOwner(h, db, key)
		bytesTo[to] += bytes + int64(len(key)) + ledgerBytes
		if moving++; hasTag(key) {
			tagged++
		}
		if bytes <= triedBytes {
			s.examples[example{place{to, db}, kind}] = key
		}
	})
	for to, bytes := range bytesTo {
		s.bytes[to] += scale.of(bytes)
	}
	s.names, s.moving, s.tagged = s.names+scale.all, s.moving+scale.of(moving), s.tagged+scale.of(tagged)
	return databaseError(place{h.From, db}, err)
}

// scale says how many of all names of a server were looked at.
type scale struct{ seen, all int64 }

func (s scale) of(n int64) int64 {
	return int64(float64(n) * float64(s.all) / float64(max(s.seen, 1)))
}

// measure tells found the type and the size of the wanted keys among the first names of a server. The size is 0 where
// the server does not say it.
func measure(ctx context.Context, c *redis.Client, wanted func(key string) bool, found func(key, kind string, bytes int64)) (scale, error) {
	var s scale
	err := cache.EachPage(ctx, c, "", func(names []string) (bool, error) {
		pipe := c.Pipeline()
		kinds, sizes := map[string]*redis.StatusCmd{}, map[string]*redis.IntCmd{}
		for _, name := range names {
			if wanted(name) {
				kinds[name], sizes[name] = pipe.Type(ctx, name), pipe.MemoryUsage(ctx, name)
			}
		}
		if _, err := pipe.Exec(ctx); err != nil && err != redis.Nil && !cache.IsMissing(err) {
			return false, err
		}
		for name, kind := range kinds {
			found(name, kind.Val(), sizes[name].Val())
		}
		s.seen += int64(len(names))
		return s.seen < sampledKeys, nil
	})
	if s.all = s.seen; err == nil && s.seen >= sampledKeys {
		s.all, err = c.DBSize(ctx).Result()
	}
	return s, err
}

// route tries one new owner. It copies the examples of a sample to its database 0, under a name of ours, and deletes
// them there.
func (tr *trial) route(ctx context.Context, s *sample, h topology.Handover, toName string) error {
	to, err := tr.client(toName, 0)
	if err != nil {
		return err
	}
	facts, err := cache.Examine(ctx, to)
	switch {
	case err != nil:
		return serverError(toName, err)
	case facts.Replica:
		return stop("%s cannot take keys: it is a replica", toName)
	case facts.Unfit != "":
		return stop("%s cannot take keys: %s", toName, facts.Unfit)
	}
	if err := tr.wholeDatabases(ctx, h, toName); err != nil {
		return err
	}
	for of, key := range s.examples {
		if of.to.server != toName {
			continue
		}
		from := tr.clients[place{h.From, of.to.db}] // which has found the example
		x := &transfer{c: tr.c, from: from, to: to, fromName: h.From, toName: toName}
		x.as = cache.Prefix + "stage:" + rand.Text()
		_, err := x.copy(ctx, []string{key})
		if cleaning := to.Unlink(context.WithoutCancel(ctx), x.as).Err(); err == nil {
			err = serverError(toName, cleaning)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// wholeDatabases tries a new owner for the whole databases that it gets in a hand-over, if any.
func (tr *trial) wholeDatabases(ctx context.Context, h topology.Handover, toName string) error {
	for _, db := range tr.t.MovingDatabases(h) {
		if serverOf(tr.t, db) != toName {
			continue
		}
		to, err := tr.client(toName, db)
		if err == nil {
			err = requireEmpty(ctx, to, place{toName, db})
		}
		if err != nil {
			return err
		}
	}
	if !getsWhole(tr.t, h, toName) {
		return nil
	}
	from, to := tr.clients[place{h.From, 0}], tr.clients[place{toName, 0}]
	_, err := libraries{from: from, to: to, fromName: h.From, toName: toName}.missing(ctx)
	return err
}
