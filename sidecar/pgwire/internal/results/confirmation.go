package results

import (
	"bytes"
	"slices"

	"ringside/internal/each"
	"ringside/internal/pgcatalog"
	"ringside/internal/sql/cacheable"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
)

// checksumStatement asks a session for the checksum of the definitions of some relations and functions.
var checksumStatement = wire.Own(pgcatalog.ChecksumSQL)

// confirmation asks the sessions that have run a missed statement whether its definitions are still the snapshot's. A
// key leaves out the settings that no statement can read according to the snapshot, so this could happen otherwise:
//
//  1. Direct DDL gives a table a policy that reads app.tenant. No sidecar has polled since.
//  2. Tenant A inserts a row through the SQL port, which invalidates the table's token.
//  3. A's read misses, and stores A's rows under the key that all tenants share.
//  4. Tenant B's read hits.
//
// A client without any such setting needs the confirmation too, since the policy may show that client all rows.
type confirmation struct {
	// snapshot is the sidecar's copy of the system catalogs under which the statement was found cacheable.
	snapshot *snapshot
	// session holds the search path and time zone under which the statement was found cacheable.
	session *cacheable.Session
	// questions has one checksum request for each session that has been asked.
	questions []question
}

// question is a request to one session for the checksum of a statement's definitions.
type question struct {
	// answer receives the session's reply.
	answer *backend.Answer
	// want is the checksum that the session must return if its definitions match the sidecar's copy of the system
	// catalogs.
	want int64
}

// ask sends be a request for the checksum of the definitions that the SELECT shape uses, such as its tables and
// functions, and does not wait for the reply. It sends nothing if c.snapshot does not cover the shard of be. Call it
// after sending the statement. If the request came first, DDL could commit between the two, as it does when the
// statement waits for the DDL's lock.
func (c *confirmation) ask(be *backend.Backend, shape *cacheable.Select) {
	shard := slices.Index(c.snapshot.shards, be.Shard())
	if shard < 0 {
		return // The statement reads only home tables, and the session belongs to an earlier statement.
	}
	d := shape.Definitions(c.snapshot.schema, c.session, shard)
	answer := be.Ask(checksumStatement,
		wire.Array(wire.OIDText, d.Names),
		wire.Array(wire.OIDOID, each.Map(d.UnderViews, wire.Int4)),
		wire.Array(wire.OIDText, d.Functions))
	c.questions = append(c.questions, question{answer, d.Checksum})
}

// holds reports whether at least one session was asked, and each has replied with the checksum that the sidecar's copy
// of the system catalogs predicts. The statement has then run under the expected definitions.
func (c *confirmation) holds() bool {
	differs := func(q question) bool {
		return !q.answer.Done || !bytes.Equal(q.answer.Rows[0][0], wire.Int8(q.want))
	}
	return len(c.questions) > 0 && !slices.ContainsFunc(c.questions, differs)
}
