package backend

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"ringside/internal/panics"
	"ringside/internal/pgcatalog"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/internal/wait"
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

// downPoll is how often a read of the home shard's types looks whether it waits in vain.
const downPoll = 100 * time.Millisecond

const cureOfTypes = "Create the type through the SQL port, or on every shard under one name."

// TypeReader lists the types of a shard that are not built in.
type TypeReader interface {
	UserTypes(ctx context.Context, shard string) ([]origin.UserType, error)
	Down(shard string) error
}

// Types relates the OIDs of the types that are not built in, of which every shard has its own, to the home shard's.
// It belongs to the event loop.
type Types struct {
	runner   *task.Runner
	topology *topology.Holder
	reader   TypeReader
	lastSeen func() *pgcatalog.Identifiers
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

// NewTypes returns Types that has read none. lastSeen stands for the home shard while that cannot be read. It may
// return nil, and is called off the loop.
func NewTypes(
	r *task.Runner, t *topology.Holder, reader TypeReader, lastSeen func() *pgcatalog.Identifiers,
	reporter *panics.Reporter,
) *Types {
	return &Types{
		runner: r, topology: t, reader: reader, lastSeen: lastSeen, panics: reporter, byShard: map[string]*shardTypes{},
	}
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

// read calls done, on the loop, after a read that has begun later than this call. With an error the map may still
// have more types than before: those that the home shard had when it was last seen.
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
		ofHome, homeErr := t.readHome(ctx, home)
		ofShard, shardErr := t.reader.UserTypes(ctx, shard)
		var types typeMap
		err := cmp.Or(homeErr, shardErr, t.panics.Run(func() { types = newTypeMap(ofHome, ofShard) }))
		usable := types.toHome != nil && shardErr == nil && (homeErr == nil || ofHome != nil)
		t.runner.Submit(func() {
			if t.runner.Abandoned() {
				return
			}
			if s.read = t.runner.Now(); usable {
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

// readHome returns the types of the home shard. With an error they are those of lastSeen, or nil. It is called off the
// loop, and returns as soon as the shard is known to be down.
func (t *Types) readHome(ctx context.Context, home string) (types []origin.UserType, err error) {
	if err = t.reader.Down(home); err == nil {
		ctx, cancel := context.WithCancel(ctx)
		var watch sync.WaitGroup
		watch.Go(func() {
			for wait.Sleep(ctx, downPoll) == nil && t.reader.Down(home) == nil {
			}
			cancel()
		})
		types, err = t.reader.UserTypes(ctx, home)
		cancel()
		if watch.Wait(); err == nil {
			return types, nil
		}
	}
	types = nil
	if seen := t.lastSeen(); seen != nil {
		types = append(types, seen.Types...)
	}
	return types, fmt.Errorf("clients see the home shard's OIDs of types, which cannot be read: %w",
		cmp.Or(t.reader.Down(home), err))
}

// UncommittedTypes relates the types of a shard to the home shard's, as the two sessions of one transaction see them.
// Types cannot read those that the transaction has created.
type UncommittedTypes struct{ types typeMap }

// NewUncommittedTypes takes the values of pgcatalog.UserTypesSQL in both sessions. Any goroutine may call it.
func NewUncommittedTypes(home, shard []byte) (*UncommittedTypes, error) {
	var ofHome, ofShard []origin.UserType
	if err := cmp.Or(json.Unmarshal(home, &ofHome), json.Unmarshal(shard, &ofShard)); err != nil {
		return nil, fmt.Errorf("reading the transaction's types: %w", err)
	}
	return &UncommittedTypes{newTypeMap(ofHome, ofShard)}, nil
}

// UseTypes has the session translate these types too. nil takes that back.
func (be *Backend) UseTypes(u *UncommittedTypes) { be.uncommitted = u }

// typeMap returns all that is known of the session's types.
func (be *Backend) typeMap() typeMap {
	m := be.types.of(be.shard)
	if be.uncommitted != nil {
		m.uncommitted = &be.uncommitted.types
	}
	return m
}

// on returns the OIDs that a session has for its client's types. It waits only if it has to read the shard's types.
func (t *Types) on(be *Backend, home []uint32) ([]uint32, error) {
	if !slices.ContainsFunc(home, wire.IsUserType) || !be.client.Translates(be.shard) {
		return home, nil
	}
	types, unknown := be.typeMap().onShard(home)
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
	if types, unknown = be.typeMap().onShard(home); unknown == 0 {
		return types, nil
	}
	return nil, cmp.Or[error](waiter.Interrupted(), err, sqlerr.Refuse(sqlerr.NotSupported, cureOfTypes,
		"shard %s has no type like the home shard's with the OID %d", be.shard, unknown))
}
