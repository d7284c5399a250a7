package backend

import (
	"encoding/binary"
	"slices"

	"ringside/internal/sql/wire"
	"ringside/shard/origin"
)

// The built-in types whose values may contain OIDs of a user's types.
const (
	oidRecord      = 2249
	oidRecordArray = 2287
)

// typeMap relates the types of one shard that are not built in to the home shard's of the same names. The zero value
// knows none.
type typeMap struct {
	toHome, toShard map[uint32]uint32
	ofHome          map[uint32]origin.UserType
	uncommitted     *typeMap // has what the maps lack, as a transaction with DDL has seen it; may be nil
}

// homeOID returns the home shard's OID for the shard's, or 0.
func (m typeMap) homeOID(oid uint32) uint32 {
	if home, ok := m.toHome[oid]; ok || m.uncommitted == nil {
		return home
	}
	return m.uncommitted.toHome[oid]
}

// shardOID is the reverse of homeOID.
func (m typeMap) shardOID(home uint32) uint32 {
	if oid, ok := m.toShard[home]; ok || m.uncommitted == nil {
		return oid
	}
	return m.uncommitted.toShard[home]
}

// layout says how a type's binary values are made of others.
type layout struct {
	kind  string  // as in origin.UserType
	inner *layout // of a range's bounds, or a multirange's ranges
}

// The kinds of types that are made of others.
const (
	kindArray      = "a"
	kindComposite  = "c"
	kindDomain     = "d"
	kindMultirange = "m"
	kindRange      = "r"
)

func newTypeMap(home, shard []origin.UserType) typeMap {
	m := typeMap{toHome: map[uint32]uint32{}, toShard: map[uint32]uint32{}, ofHome: map[uint32]origin.UserType{}}
	byName := make(map[string]uint32, len(home))
	for _, t := range home {
		byName[t.Name], m.ofHome[t.OID] = t.OID, t
	}
	for _, t := range shard {
		if oid, ok := byName[t.Name]; ok {
			m.toHome[t.OID], m.toShard[oid] = oid, t.OID
		}
	}
	return m
}

// onShard returns the shard's OIDs for the home shard's, or else one that it has none for.
func (m typeMap) onShard(home []uint32) (types []uint32, unknown uint32) {
	types = slices.Clone(home)
	for i, oid := range home {
		if wire.IsUserType(oid) {
			if types[i] = m.shardOID(oid); types[i] == 0 {
				return nil, oid
			}
		}
	}
	return types, 0
}

// layoutOf takes the home shard's OID. The kind is empty if the type's values contain no OID that differs by shard.
func (m typeMap) layoutOf(oid uint32) layout {
	t, known := m.ofHome[oid]
	if !known && m.uncommitted != nil {
		t = m.uncommitted.ofHome[oid]
	}
	switch {
	case oid == oidRecord:
		return layout{kind: kindComposite}
	case oid == oidRecordArray:
		return layout{kind: kindArray}
	case t.Kind == kindDomain:
		return m.layoutOf(t.Inner)
	case t.Kind == kindArray, t.Kind == kindComposite:
		return layout{kind: t.Kind}
	case t.Kind == kindRange, t.Kind == kindMultirange:
		if inner := m.layoutOf(t.Inner); inner.kind != "" {
			return layout{t.Kind, &inner}
		}
	}
	return layout{}
}

// nestedColumn is a column of a result whose values are binary, and contain OIDs.
type nestedColumn struct {
	index  int
	layout layout // so that the column is gone through even if the map has expired since
}

// rewriting finds the OIDs of a user's types in one message of a shard. It changes them only in apply, so that a
// message which has an unknown one can be gone through again.
type rewriting struct {
	types   typeMap
	found   [][]byte // the four bytes of each
	unknown uint32   // one that the map lacks; 0: none
}

// oid reads an OID, and returns the home shard's.
func (r *rewriting) oid(f *wire.Fields) uint32 {
	at := f.Bytes(4)
	if at == nil {
		return 0
	}
	oid := binary.BigEndian.Uint32(at)
	if oid < wire.FirstUserOID {
		return oid
	}
	home := r.types.homeOID(oid)
	if r.found = append(r.found, at); home == 0 {
		r.unknown = oid
	}
	return home
}

func (r *rewriting) apply() {
	for _, at := range r.found {
		binary.BigEndian.PutUint32(at, r.types.homeOID(binary.BigEndian.Uint32(at)))
	}
}

func (r *rewriting) parameters(description wire.Message) {
	body := description.Body()
	for range body.Count() {
		r.oid(&body)
	}
}

func (r *rewriting) columns(description wire.Message) (nested []nestedColumn) {
	body := description.Body()
	for i := range body.Count() {
		body.Text()
		body.Bytes(6) // the table and its column
		oid := r.oid(&body)
		body.Bytes(6) // size and modifier
		if body.Count() == wire.BinaryFormat && mayNest(oid) && r.types.layoutOf(oid).kind != "" {
			nested = append(nested, nestedColumn{i, r.types.layoutOf(oid)})
		}
	}
	return nested
}

func (r *rewriting) row(row wire.Message, nested []nestedColumn) {
	body := row.Body()
	for i, n := 0, body.Count(); i < n && len(nested) > 0; i++ {
		if value := body.Value(); i == nested[0].index {
			r.value(value, nested[0].layout)
			nested = nested[1:]
		}
	}
}

// value goes through a binary value. The formats are those of the server's array_send, record_send,
// range_send and multirange_send.
func (r *rewriting) value(value []byte, l layout) {
	f := wire.Fields{Rest: value}
	switch l.kind {
	case kindArray:
		dimensions := f.Uint32()
		f.Uint32() // flags
		if element := r.types.layoutOf(r.oid(&f)); element.kind != "" {
			l.inner = &element
		}
		f.Bytes(8 * int(dimensions))
	case kindComposite:
		for f.Uint32(); len(f.Rest) > 0; {
			oid := r.oid(&f)
			r.value(f.Value(), r.types.layoutOf(oid))
		}
	case kindRange:
		f.Byte() // flags
	case kindMultirange:
		f.Uint32() // count
	default:
		return
	}
	for l.inner != nil && len(f.Rest) > 0 {
		r.value(f.Value(), *l.inner)
	}
}

func mayNest(oid uint32) bool {
	return oid >= wire.FirstUserOID || oid == oidRecord || oid == oidRecordArray
}

// hasNestingType reports whether a RowDescription has a type that is not built in, or a record.
func hasNestingType(description wire.Message) bool {
	body := description.Body()
	for range body.Count() {
		body.Text()
		if body.Bytes(6); mayNest(body.Uint32()) {
			return true
		}
		body.Bytes(8)
	}
	return false
}
