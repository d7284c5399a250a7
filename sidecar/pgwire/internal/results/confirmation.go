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

var checksumStatement = wire.Own(pgcatalog.ChecksumSQL)

// confirmation asks the sessions that have run a missed statement whether its definitions are still the snapshot's. A
// key leaves out the settings that the snapshot says no statement can read, so without it:
//
//  1. Direct DDL gives a table a policy that reads app.tenant. No sidecar has polled since.
//  2. Tenant A inserts a row through the port, which ends the table's token.
//  3. A's read misses, and stores A's rows under the key that all tenants share.
//  4. Tenant B's read hits.
//
// A client without any such setting needs it too, since the policy may show that client all rows.
type confirmation struct {
	snapshot  *snapshot
	session   *cacheable.Session
	questions []question
}

// question is the checksum that one session has been asked for.
type question struct {
	answer *backend.Answer
	want   int64
}

// ask must follow the statement. Before it, DDL could commit between the two, as it does when the statement waits for
// the DDL's lock.
func (c *confirmation) ask(be *backend.Backend, shape *cacheable.Select) {
	shard := slices.Index(c.snapshot.shards, be.Shard())
	if shard < 0 {
		return // the statement reads only home tables, and the session is there for an earlier one
	}
	d := shape.Definitions(c.snapshot.schema, c.session, shard)
	answer := be.Ask(checksumStatement,
		wire.Array(wire.OIDText, d.Names),
		wire.Array(wire.OIDOID, each.Map(d.UnderViews, wire.Int4)),
		wire.Array(wire.OIDText, d.Functions))
	c.questions = append(c.questions, question{answer, d.Checksum})
}

// holds reports whether a session was asked, and all that were have confirmed the snapshot.
func (c *confirmation) holds() bool {
	differs := func(q question) bool {
		return !q.answer.Done || !bytes.Equal(q.answer.Rows[0][0], wire.Int8(q.want))
	}
	return len(c.questions) > 0 && !slices.ContainsFunc(c.questions, differs)
}
