package pgwire

import (
	"cmp"
	"slices"
	"time"

	"ringside/internal/sql/bind"
)

// This file shows clients the home shard's OIDs for the types that are not built in, of which every shard has its own.
// The engine changes them in Parse, in the descriptions, and inside binary results. Binary parameters pass as they
// are: a server ignores such OIDs inside arrays and records.

// A shard's types are read when a message has an unknown one. While they are in use they are read again in the
// background after typesFresh, or less often if that would take more than one part in typesRest of the time. After
// typesExpire times that they are read before they are used, since a restored shard gives its OIDs to other types.
const (
	typesFresh  = time.Second
	typesRest   = 20
	typesExpire = 10
)

const cureOfTypes = "Create the type on every shard under one name, and commit that before you use it."

// typesOf returns the map of a shard, which is empty if it is missing or has expired.
func (e *engine) typesOf(shard string) typeMap {
	s := e.types[shard]
	if s == nil || s.home != e.deps.Topology.Current().Home() {
		return typeMap{}
	}
	switch age := e.loop.Now().Sub(s.read); {
	case age > typesExpire*s.fresh:
		return typeMap{}
	case age > s.fresh && !s.reading:
		e.readTypes(shard, func(error) {})
	}
	return s.typeMap
}

// readTypes calls done, on the loop, after a read that has begun later than this call. If that fails the map stays, so
// that a shard serves its rows while the home shard is down.
func (e *engine) readTypes(shard string, done func(error)) {
	if e.types == nil {
		e.types = map[string]*shardTypes{}
	}
	if e.types[shard] == nil {
		e.types[shard] = &shardTypes{fresh: typesFresh}
	}
	s := e.types[shard]
	if s.waiting = append(s.waiting, done); !s.reading {
		e.beginReadingTypes(shard, s)
	}
}

func (e *engine) beginReadingTypes(shard string, s *shardTypes) {
	waiting, home, began := s.waiting, e.deps.Topology.Current().Home(), e.loop.Now()
	s.waiting, s.reading = nil, true
	e.goroutines.Go(func() {
		ofHome, homeErr := e.deps.Shards.UserTypes(e.ctx, home)
		ofShard, shardErr := e.deps.Shards.UserTypes(e.ctx, shard)
		var types typeMap
		err := cmp.Or(homeErr, shardErr, e.panics.Run(func() { types = newTypeMap(ofHome, ofShard) }))
		e.loop.Submit(func() {
			if e.stopped {
				return
			}
			if s.read = e.loop.Now(); err == nil {
				s.typeMap, s.home = types, home
				s.fresh = min(max(typesRest*s.read.Sub(began), typesFresh), typesExpire*typesFresh)
			}
			if s.reading = false; len(s.waiting) > 0 {
				e.beginReadingTypes(shard, s)
			}
			for _, done := range waiting {
				done(err)
			}
		})
	})
}

// translates reports whether the session's OIDs are not the client's. A client that is connected to one shard has that
// shard's catalogs.
func (be *backend) translates() bool {
	return be.client.shard == "" && be.shard != be.engine.deps.Topology.Current().Home()
}

// typesOn returns the OIDs that a session has for the client's types. It waits only if it has to read a shard's types.
func (w *worker) typesOn(be *backend, home []uint32) ([]uint32, error) {
	if !slices.ContainsFunc(home, func(oid uint32) bool { return oid >= firstUserOID }) || !be.translates() {
		return home, nil
	}
	types, unknown := w.e.typesOf(be.shard).onShard(home)
	if unknown == 0 {
		return types, nil
	}
	var err error
	c, done := w.c, false
	w.e.readTypes(be.shard, func(failed error) {
		err, done = failed, true
		c.wake()
	})
	for !done && w.interrupted() == nil {
		w.suspend()
	}
	if types, unknown = w.e.typesOf(be.shard).onShard(home); unknown == 0 {
		return types, nil
	}
	return nil, cmp.Or[error](w.interrupted(), err, refuse(stateNotSupported, cureOfTypes,
		"shard %s has no type like the home shard's with the OID %d", be.shard, unknown))
}

// onShard returns the shard's OIDs for the home shard's, or else one that it has none for.
func (m typeMap) onShard(home []uint32) (types []uint32, unknown uint32) {
	types = slices.Clone(home)
	for i, oid := range home {
		if oid >= firstUserOID {
			if types[i] = m.toShard[oid]; types[i] == 0 {
				return nil, oid
			}
		}
	}
	return types, 0
}

// plainRows reports whether a statement that the session has parsed returns no OIDs inside values of these formats.
func (be *backend) plainRows(st *statement, formats []int16) bool {
	if !slices.Contains(formats, binaryFormat) {
		return true
	}
	if !st.named || st.plan.Effects.Has(bind.UsesCursor|bind.Executes) {
		return false
	}
	p := be.prepared.get(st.key)
	return p != nil && p.plain
}

// executeDescribed forwards an Execute behind a Describe of the engine's own, which tells the types of the rows.
func (be *backend) executeDescribed(execute message, portal []byte) {
	described := &cursor{be: be, done: true}
	be.conn.SetOut(appendReference(be.conn.Out(32), msgDescribe, ofPortal, string(portal)))
	be.expect(reply{to: msgDescribe, use: discard, cursor: described})
	be.conn.Write(execute)
	be.expect(reply{to: msgExecute, use: relay, cursor: described})
}

// unchanged reports whether the client gets the rows of a reply as they arrive.
func (r *reply) unchanged() bool {
	return r.use == relay && (r.cursor == nil || r.cursor.nested == nil)
}

// translate puts the home shard's OIDs into a message that answers the oldest reply. If it reports false, the session
// is paused until the types are read, and is then given the message again.
func (be *backend) translate(m message) bool {
	r := be.replies.first()
	var nested []nestedColumn
	var change rewriting
	switch m.kind() {
	case msgDataRow:
		if r.cursor == nil || r.cursor.nested == nil {
			return true
		}
		change.types = be.engine.typesOf(be.shard)
		change.row(m, r.cursor.nested)
	case msgRowDescription:
		if !hasNestingType(m) || !be.translates() {
			return true
		}
		change.types = be.engine.typesOf(be.shard)
		nested = change.columns(m)
	case msgParameterDescription:
		if change.parameters(m); change.unknown == 0 || !be.translates() {
			return true
		}
		change = rewriting{types: be.engine.typesOf(be.shard)}
		change.parameters(m)
	default:
		return true
	}
	if change.unknown != 0 {
		be.awaitType(change.unknown)
		return false
	}
	change.apply()
	if nested != nil {
		if r.cursor == nil {
			r.cursor = &cursor{be: be, done: true} // for a Query that fetches from a binary cursor
		}
		r.cursor.nested = nested
	}
	return true
}

// awaitType pauses the session until the engine knows one of its types. If the home shard has none like it, the session
// is closed: the server has not failed, and would go on to answer what the client has sent behind the statement.
func (be *backend) awaitType(oid uint32) {
	e := be.engine
	be.conn.PauseRead()
	e.readTypes(be.shard, func(err error) {
		be.conn.ResumeRead()
		if _, known := e.typesOf(be.shard).toHome[oid]; known || !be.busy() {
			return
		}
		be.fail(cmp.Or[error](err, refuse(stateNotSupported, cureOfTypes,
			"the home shard has no type like that of shard %s with the OID %d", be.shard, oid)), be.replies.first().version)
		be.Close()
		be.wakeClient()
	})
}
