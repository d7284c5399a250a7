package pgwire

import (
	"container/list"
	"hash/maphash"
	"strconv"
)

const (
	// maxPrepared bounds the named statements of one session, and maxPreparedText the bytes of their texts.
	maxPrepared     = 512
	maxPreparedText = 4 << 20
	// preparedPrefix begins their names.
	preparedPrefix = "ringside_"
)

// prepared is a named statement in a session. All clients whose statements have the same key share it.
type prepared struct {
	key   statementKey
	name  string
	size  int
	place *list.Element // in preparedSet.recent; nil once it is removed

	signature signature  // 0 until the server has described it
	pending   signature  // the part that has arrived
	added     int        // as in statement
	parsedFor *statement // the client's statement that awaits this signature
	plain     bool       // it is described, and no result has a type whose values may contain OIDs of a user's types
}

// signature stands for the types of a statement's parameters and results.
type signature uint64

var signatureSeed = maphash.MakeSeed()

func (s signature) with(n uint32) signature {
	return signature(maphash.Comparable(signatureSeed, [2]uint64{uint64(s), uint64(n)}) | 1)
}

// describe takes one of the server's two answers to Describe.
func (p *prepared) describe(m message) {
	body := m.body()
	p.pending = p.pending.with(uint32(m.kind()))
	count := body.count()
	if m.kind() == msgParameterDescription {
		count -= p.added
	}
	for range count {
		if m.kind() == msgRowDescription {
			p.pending = p.pending.with(uint32(maphash.Bytes(signatureSeed, body.text())))
			body.bytes(6) // the table and its column, whose numbers differ from shard to shard
		}
		p.pending = p.pending.with(min(body.uint32(), firstUserOID))
		if m.kind() == msgRowDescription {
			body.bytes(8) // size, modifier and format
		}
	}
	if m.kind() == msgParameterDescription {
		if body = m.body(); p.parsedFor != nil {
			p.parsedFor.inferred = body.types(nil)
		}
		return
	}
	p.plain = m.kind() != msgRowDescription || !hasNestingType(m)
	if p.signature = p.pending; p.parsedFor != nil {
		p.parsedFor.signature, p.parsedFor = p.signature, nil
	}
}

// preparedSet is the named statements of one session. It drops those that were used least recently.
type preparedSet struct {
	byKey    map[statementKey]*prepared
	recent   list.List // of *prepared, the last one used in front
	size     int
	named    uint64      // names given so far; none is used twice
	unwanted []*prepared // removed, but not yet closed on the server
}

func (s *preparedSet) get(key statementKey) *prepared {
	p := s.byKey[key]
	if p != nil {
		s.recent.MoveToFront(p.place)
	}
	return p
}

// add enters a statement under a new name, in place of any that has its key.
func (s *preparedSet) add(key statementKey, size int) *prepared {
	if s.byKey == nil {
		s.byKey = map[statementKey]*prepared{}
	}
	if old := s.byKey[key]; old != nil {
		s.drop(old)
	}
	for len(s.byKey) > 0 && (len(s.byKey) >= maxPrepared || s.size+size > maxPreparedText) {
		s.drop(s.recent.Back().Value.(*prepared))
	}
	s.named++
	p := &prepared{key: key, name: preparedPrefix + strconv.FormatUint(s.named, 10), size: size}
	s.byKey[key], p.place = p, s.recent.PushFront(p)
	s.size += size
	return p
}

// remove forgets a statement that the server does not have.
func (s *preparedSet) remove(p *prepared) {
	if p.place != nil {
		delete(s.byKey, p.key)
		s.recent.Remove(p.place)
		s.size, p.place = s.size-p.size, nil
	}
}

// drop forgets a statement that the server may have.
func (s *preparedSet) drop(p *prepared) {
	s.remove(p)
	s.unwanted = append(s.unwanted, p)
}

func (s *preparedSet) dropAll() {
	for _, p := range s.byKey {
		s.drop(p)
	}
}

// parseUnnamed makes st the session's unnamed statement.
func (be *backend) parseUnnamed(st *statement, use disposition) { be.parseUnnamedAs(st, st.types, use) }

// parseUnnamedAs is parseUnnamed with the types of the parameters as the session knows them.
func (be *backend) parseUnnamedAs(st *statement, types []uint32, use disposition) {
	be.conn.SetOut(appendParse(be.conn.Out(32+len(st.sql)), "", st.sql, types))
	be.unnamed = st
	be.expect(reply{to: msgParse, use: use})
}

// parseNamed prepares st under a new name, and asks for its signature. types are as for parseUnnamedAs.
func (be *backend) parseNamed(st *statement, types []uint32, use disposition) *prepared {
	p := be.prepared.add(st.key, len(st.sql))
	p.added = st.added
	unwanted := be.prepared.unwanted
	be.prepared.unwanted = nil
	for _, old := range unwanted {
		be.conn.SetOut(appendReference(be.conn.Out(32), msgClose, ofStatement, old.name))
		be.expect(reply{to: msgClose, use: discard, prepared: old})
	}
	out := appendParse(be.conn.Out(64+len(st.sql)), p.name, st.sql, types)
	be.conn.SetOut(appendReference(out, msgDescribe, ofStatement, p.name))
	be.expect(reply{to: msgParse, use: use, prepared: p})
	be.expect(reply{to: msgDescribe, use: discard, prepared: p})
	return p
}

// prepareOwn returns the name of one of the engine's own statements, and prepares it if the session lacks it.
func (be *backend) prepareOwn(st *statement) string {
	if p := be.prepared.get(st.key); p != nil {
		return p.name
	}
	return be.parseNamed(st, st.types, discard).name
}
