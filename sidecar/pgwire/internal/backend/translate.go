package backend

import (
	"cmp"

	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
)

// This file puts the home shard's OIDs into descriptions, and inside binary results. Binary parameters pass as they
// are: a server ignores such OIDs inside arrays and records.

// IsPlain reports whether the session has a named statement, and knows that its rows have no OIDs inside values.
func (be *Backend) IsPlain(st *wire.Statement) bool {
	if !st.Named {
		return false
	}
	p := be.prepared.get(st.Key)
	return p != nil && p.plain
}

// ForwardExecute is Forward for an Execute whose rows may have OIDs inside values. If these are not the client's, a
// Describe of the sidecar's own goes first, which tells the types of the rows.
func (be *Backend) ForwardExecute(execute wire.Message, name []byte) {
	if !be.client.Translates(be.shard) {
		be.Forward(execute)
		return
	}
	described := &portal{be: be}
	be.sendReference(wire.OfPortal, string(name), reply{to: wire.Describe, use: Discard, portal: described})
	be.conn.Write(execute)
	be.expect(reply{to: wire.Execute, use: Relay, portal: described})
}

// unchanged reports whether the client gets the rows of a reply as they arrive.
func (r *reply) unchanged() bool {
	return r.use == Relay && (r.portal == nil || r.portal.nested == nil)
}

// translate changes a message that answers the oldest reply. If it reports false, the session is paused until the types
// are read, and is then given the message again.
func (r *receiver) translate(m wire.Message) bool {
	owed := r.replies.first()
	var nested []nestedColumn
	var change rewriting
	switch m.Kind() {
	case wire.DataRow:
		if owed.portal == nil || owed.portal.nested == nil {
			return true
		}
		change.types = r.backend().typeMap()
		change.row(m, owed.portal.nested)
	case wire.RowDescription:
		if !hasNestingType(m) || !r.client.Translates(r.shard) {
			return true
		}
		change.types = r.backend().typeMap()
		nested = change.columns(m)
	case wire.ParameterDescription:
		if change.parameters(m); change.unknown == 0 || !r.client.Translates(r.shard) {
			return true
		}
		change = rewriting{types: r.backend().typeMap()}
		change.parameters(m)
	default:
		return true
	}
	if change.unknown != 0 {
		r.awaitType(change.unknown)
		return false
	}
	change.apply()
	if nested != nil {
		if owed.portal == nil {
			owed.portal = &portal{be: r.backend()} // for a Query that fetches from a binary cursor
		}
		owed.portal.nested = nested
	}
	return true
}

// awaitType pauses the session until one of its types is known. If the home shard has none like it, the session is
// closed: the server has not failed, and would go on to answer what the client has sent behind the statement.
func (r *receiver) awaitType(oid uint32) {
	be := r.backend()
	be.conn.PauseRead()
	be.types.read(be.shard, func(err error) {
		be.conn.ResumeRead()
		if be.typeMap().homeOID(oid) != 0 || !be.Busy() {
			return
		}
		be.failAt(cmp.Or[error](err, sqlerr.Refuse(sqlerr.NotSupported, cureOfTypes,
			"the home shard has no type like that of shard %s with the OID %d", be.shard, oid)), be.replies.first().version)
		be.Close()
		be.wakeClient()
	})
}
