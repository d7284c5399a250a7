package backend

import (
	"container/list"
	"slices"
	"strconv"
	"time"

	"ringside/internal/sql/wire"
)

const (
	// maxPrepared bounds the named statements of one session, and maxPreparedText the bytes of their texts.
	maxPrepared     = 512
	maxPreparedText = 4 << 20
	// PreparedPrefix begins their names.
	PreparedPrefix = "ringside_"
)

// prepared is a named statement in a session. All clients whose statements have the same key share it.
type prepared struct {
	key   wire.Key
	name  string
	size  int
	place *list.Element // in preparedSet.recent; nil once it is removed
	sent  time.Time     // of its Parse

	signature wire.Signature  // 0 until the server has described it
	pending   wire.Signature  // the part that has arrived
	types     []uint32        // of its parameters, as described
	added     int             // as in wire.Statement
	parsedFor *wire.Statement // the client's statement that awaits this signature
	plain     bool            // it is described, and no result has a type whose values may contain OIDs of a user's types
}

// describe takes one of the server's two answers to Describe.
func (p *prepared) describe(m wire.Message) {
	p.pending = p.pending.With(m, p.added)
	if m.Kind() == wire.ParameterDescription {
		body := m.Body()
		p.types = body.Types(nil)
		if p.parsedFor != nil {
			p.parsedFor.Inferred = p.types
		}
		return
	}
	p.plain = m.Kind() != wire.RowDescription || !hasNestingType(m)
	if p.signature = p.pending; p.parsedFor != nil {
		p.parsedFor.Signature, p.parsedFor = p.signature, nil
	}
}

// fits reports whether p takes and gives what the client was told of st. A signature does not tell users' types apart.
func (p *prepared) fits(st *wire.Statement) bool {
	return p.signature != 0 && p.signature == st.Signature && slices.Equal(p.types[:len(p.types)-p.added], st.Inferred)
}

// preparedSet is the named statements of one session. It drops those that were used least recently.
type preparedSet struct {
	byKey    map[wire.Key]*prepared
	recent   list.List // of *prepared, the last one used in front
	size     int
	named    uint64      // names given so far; none is used twice
	unwanted []*prepared // removed, but not yet closed on the server
}

func (s *preparedSet) get(key wire.Key) *prepared {
	p := s.byKey[key]
	if p != nil {
		s.recent.MoveToFront(p.place)
	}
	return p
}

// add enters a statement under a new name, in place of any that has its key.
func (s *preparedSet) add(key wire.Key, size int) *prepared {
	if s.byKey == nil {
		s.byKey = map[wire.Key]*prepared{}
	}
	if old := s.byKey[key]; old != nil {
		s.drop(old)
	}
	for len(s.byKey) > 0 && (len(s.byKey) >= maxPrepared || s.size+size > maxPreparedText) {
		s.drop(s.recent.Back().Value.(*prepared))
	}
	s.named++
	p := &prepared{key: key, name: PreparedPrefix + strconv.FormatUint(s.named, 10), size: size, sent: time.Now()}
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
