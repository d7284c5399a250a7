package backend

import (
	"cmp"
	"context"
	"slices"
	"time"

	"ringside/internal/panics"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/shard/origin"
	"ringside/sidecar/pgwire/internal/task"
	"ringside/sidecar/topology"
)

// A shard's types are read when a message has an unknown one. While they are in use they are read again in the
// background after typesFresh, or less often if that would take more than one part in typesRest of the time. After
// typesExpire times that they are read before they are used, since a restored shard gives its OIDs to other types.
const (
	typesFresh  = time.Second
	typesRest   = 20
	typesExpire = 10
)

const cureOfTypes = "Create the type on every shard under one name, and commit that before you use it."

// TypeReader lists the types of a shard that are not built in.
type TypeReader interface {
	UserTypes(ctx context.Context, shard string) ([]origin.UserType, error)
}

// Types relates the OIDs of the types that are not built in, of which every shard has its own, to the home shard's.
// It belongs to the event loop.
type Types struct {
	runner   *task.Runner
	topology *topology.Holder
	reader   TypeReader
	panics   *panics.Reporter
	byShard  map[string]*shardTypes
}

// shardTypes is what is known of the types of a shard other than the home shard.
type shardTypes struct {
	typeMap
	home    string
	read    time.Time
	fresh   time.Duration
	reading bool
	waiting []func(error) // for a read that has not begun
}

// NewTypes returns Types that has read none.
func NewTypes(r *task.Runner, t *topology.Holder, reader TypeReader, reporter *panics.Reporter) *Types {
	return &Types{runner: r, topology: t, reader: reader, panics: reporter, byShard: map[string]*shardTypes{}}
}

// of returns the map of a shard, which is empty if it is missing or has expired.
func (t *Types) of(shard string) typeMap {
	s := t.byShard[shard]
	if s == nil || s.home != t.topology.Current().Home() {
		return typeMap{}
	}
	switch age := t.runner.Now().Sub(s.read); {
	case age > typesExpire*s.fresh:
		return typeMap{}
	case age > s.fresh && !s.reading:
		t.read(shard, func(error) {})
	}
	return s.typeMap
}

// read calls done, on the loop, after a read that has begun later than this call. If that fails the map stays, so that
// a shard serves its rows while the home shard is down.
func (t *Types) read(shard string, done func(error)) {
	if t.byShard[shard] == nil {
		t.byShard[shard] = &shardTypes{fresh: typesFresh}
	}
	s := t.byShard[shard]
	if s.waiting = append(s.waiting, done); !s.reading {
		t.beginReading(shard, s)
	}
}

func (t *Types) beginReading(shard string, s *shardTypes) {
	waiting, home, began := s.waiting, t.topology.Current().Home(), t.runner.Now()
	s.waiting, s.reading = nil, true
	t.runner.Go(func(ctx context.Context) {
		ofHome, homeErr := t.reader.UserTypes(ctx, home)
		ofShard, shardErr := t.reader.UserTypes(ctx, shard)
		var types typeMap
		err := cmp.Or(homeErr, shardErr, t.panics.Run(func() { types = newTypeMap(ofHome, ofShard) }))
		t.runner.Submit(func() {
			if t.runner.Abandoned() {
				return
			}
			if s.read = t.runner.Now(); err == nil {
				s.typeMap, s.home = types, home
				s.fresh = min(max(typesRest*s.read.Sub(began), typesFresh), typesExpire*typesFresh)
			}
			if s.reading = false; len(s.waiting) > 0 {
				t.beginReading(shard, s)
			}
			for _, done := range waiting {
				done(err)
			}
		})
	})
}

// on returns the OIDs that a session has for its client's types. It waits only if it has to read the shard's types.
func (t *Types) on(be *Backend, home []uint32) ([]uint32, error) {
	if !slices.ContainsFunc(home, wire.IsUserType) || !be.client.Translates(be.shard) {
		return home, nil
	}
	types, unknown := t.of(be.shard).onShard(home)
	if unknown == 0 {
		return types, nil
	}
	var err error
	waiter, done := be.client.Task(), false
	t.read(be.shard, func(failed error) {
		err, done = failed, true
		waiter.Wake()
	})
	for !done && waiter.Interrupted() == nil {
		waiter.Suspend()
	}
	if types, unknown = t.of(be.shard).onShard(home); unknown == 0 {
		return types, nil
	}
	return nil, cmp.Or[error](waiter.Interrupted(), err, sqlerr.Refuse(sqlerr.NotSupported, cureOfTypes,
		"shard %s has no type like the home shard's with the OID %d", be.shard, unknown))
}
