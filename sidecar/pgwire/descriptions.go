package pgwire

import (
	"errors"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/plan/point"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/syntax"
	"ringside/internal/sql/wire"
	"ringside/internal/wait"
	"ringside/shard/keyspace"
	"ringside/sidecar/topology"
)

// This file caches what the shards have said of the statements that cached.go answers: their columns, and whether the
// client's role may read them.

const (
	// descriptionLife is how long a shard's description of a SELECT (its columns, and the role's right to read them)
	// may be used, from the moment at which it was asked for. It bounds how late a REVOKE takes effect on cached rows,
	// which the manual promises.
	descriptionLife = time.Second
	// renewAfter is the age at which one client asks the shard for a new description of a SELECT that cached rows
	// answer, while the others go on with the old one.
	renewAfter = descriptionLife * 3 / 4
	// maxDescriptions bounds the entries of engine.descriptions. The map is emptied when it is full.
	maxDescriptions = 4096
	// maxDeclared is how many parameter types a statement may declare, and still be answered from a cached row.
	maxDeclared = 8
)

// factsStatement asks a shard what the sidecar must know, besides the answer to Describe, to serve a SELECT from cached
// rows, such as the table that the SELECT's name stands for.
var factsStatement = wire.Own(pgcatalog.PointFactsSQL)

// descriptionKey identifies a cached description, which is what a shard has said of a SELECT by key. It has all that
// the shard's answer depends on, besides the system catalogs.
type descriptionKey struct {
	// plan is the plan of the SELECT, which stands for its text without the literals.
	plan *plan.Statement
	// keyspace is the configured mapping of Redis keys to a table, whose cached rows would answer the SELECT.
	keyspace *keyspace.Keyspace
	// shard is the name of the shard that is asked to describe the SELECT.
	shard string
	// user is the role that the client has logged in as.
	user string
	// settings is a cache key for the client's settings. It is equal for clients whose statements a server parses
	// alike.
	settings string
	// declared is how many parameter types the client has declared in its Parse.
	declared int
	// types has the OIDs of the declared parameter types, followed by zeros.
	types [maxDeclared]uint32
}

// description is what a shard has said of a SELECT by key, and when.
type description struct {
	// Description says how to answer the SELECT from a cached row, or why that cannot be done. It is nil if the shard
	// has not answered yet.
	*point.Description
	// signature is a hash of the types of the SELECT's parameters and columns. It shows whether they have changed since
	// a client prepared the statement.
	signature wire.Signature
	// asked is when the shard was asked to describe the SELECT. The description's age counts from then.
	asked time.Time
	// epoch is the version of the topology that the shard had last confirmed when it was asked to describe the SELECT.
	// The description is invalid once the shard confirms another version.
	epoch uint64
}

// descriptionEntry caches what a shard has said of one SELECT by key, as a value of engine.descriptions.
type descriptionEntry struct {
	// description is the shard's latest answer about the SELECT: its columns, and whether a cached row may answer it.
	// It is zero before the first one.
	description
	// renewing is true while a client is asking the shard to describe the SELECT again, so that no other client asks
	// too.
	renewing bool
}

// freshness reports whether d, a shard's cached answer about a SELECT, may be used at the time now (valid), and whether
// the shard should be asked again (due). epoch is the version of the topology that the shard has last confirmed.
//
// A commit that alters a table with cached rows is acknowledged only when each sidecar has heard of a new version, or
// no longer relies on the old one (Config.ViewTTL). So a description from before that commit is never used after the
// acknowledgement.
func (d *description) freshness(epoch uint64, now time.Time) (valid, due bool) {
	age := wait.Age(d.asked, now)
	valid = d.Description != nil && d.epoch == epoch && age < descriptionLife
	return valid, !valid || age >= renewAfter
}

// refused returns a description which says that the statement has to go to the shard, for the reason why.
func refused(why string) description {
	return description{Description: &point.Description{Refusal: why}}
}

// tableOf returns the name of a keyspace's table. The name has its schema if the topology has a record of the table,
// and is otherwise as it was configured.
func tableOf(t *topology.Topology, ks *keyspace.Keyspace) string {
	if record := t.Table(ks.Table); record != nil {
		return record.Name
	}
	return ks.Table
}

// description returns what the shard says of the SELECT st for this client's role and settings: its columns, and
// whether a cached row may answer it. It takes that from engine.descriptions, and asks the shard if the entry is
// missing or due for renewal. It returns a refusal without asking if the shard's view is older than ViewTTL, if the
// parameter types are not supported, or if another client is asking and no valid entry exists. sql is the text of the
// SELECT, without any EXPLAIN, and ks says how the table's rows are cached.
func (r *cachedRead) description(
	st *exec.Statement, sql []byte, ks *keyspace.Keyspace, shard string,
) (description, error) {
	// The age is measured by time.Now, since the event loop's clock stands still during a long turn.
	e := r.w.e
	c := r.w.c
	now := time.Now()
	view, confirmed := e.deps.Shards.Confirmation(shard).View()
	switch {
	case wait.Age(confirmed, now) >= e.cfg.ViewTTL:
		return refused("the shard has not confirmed its view"), nil
	case len(st.Types) > maxDeclared || slices.ContainsFunc(st.Types, wire.IsUserType):
		return refused("the types of the parameters are not supported"), nil
	}
	key := descriptionKey{
		plan: st.Plan, keyspace: ks, shard: shard, user: c.User, settings: c.Parsing(),
	}
	key.declared = copy(key.types[:], st.Types)
	if n := e.alterations.Load(); n != e.seenAlterations {
		e.seenAlterations = n
		clear(e.descriptions)
	}
	entry := e.descriptions[key]
	if entry == nil {
		if len(e.descriptions) >= maxDescriptions {
			clear(e.descriptions)
		}
		entry = &descriptionEntry{}
		e.descriptions[key] = entry
	}
	switch valid, due := entry.freshness(view.Epoch, now); {
	case valid && (!due || entry.renewing):
		return entry.description, nil
	case entry.renewing:
		return refused("the shard is being asked for its description"), nil
	}
	entry.renewing = true
	d, err := c.askDescription(&wire.Statement{SQL: sql, Types: st.Types}, st.Plan.Point, ks, shard)
	if entry.renewing = false; err != nil {
		return description{}, err
	}
	// If the entry has left the map meanwhile, as at the end of DDL, no other client sees this answer.
	d.asked = now
	d.epoch = view.Epoch
	entry.description = d
	return d, nil
}

// askDescription has a session on shard, with the client's role and settings, describe st without running it. by is st
// parsed as a SELECT of one row by its key, and ks says how the table's rows are cached. If the shard rejects st, there
// is no error, and the description says that no cached row may answer. The client then gets the error from running the
// statement. A cancellation or a lock timeout is returned as an error, though.
func (c *client) askDescription(
	st *wire.Statement, by *syntax.Point, ks *keyspace.Keyspace, shard string,
) (description, error) {
	rows, err := c.Ask(shard, st, factsStatement, point.FactsArgument(by))
	pg, rejected := errors.AsType[*pgconn.PgError](err)
	switch {
	case c.Task().Interrupted() != nil:
		return description{}, c.Task().Interrupted()
	case err != nil && (!rejected || pg.Code == sqlerr.Cancelled || pg.Code == sqlerr.LockNotAvailable):
		// The error is passed on, since running the statement on the shard would wait as long again.
		return description{}, err
	case err != nil || len(rows) != 3:
		return refused("the shard rejects it"), nil
	}
	params := wire.Message(rows[0][0])
	fields := wire.Message(rows[1][0])
	types := params.Body()
	answers := point.Answers{Params: types.Types(nil), Fields: fields[wire.HeaderSize:], Facts: rows[2][0]}
	d := point.Describe(by, ks, tableOf(c.engine.deps.Topology.Current(), ks), answers)
	return description{Description: d, signature: wire.Signature(0).With(params, 0).With(fields, 0)}, nil
}
