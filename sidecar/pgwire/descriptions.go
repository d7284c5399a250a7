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
	"ringside/shard/keyspace"
	"ringside/sidecar/topology"
)

// This file keeps what the shards have said of the statements that cached.go answers: their columns, and whether the
// role may read them.

const (
	// descriptionLife is how long a description counts, from the moment that it was asked for. It bounds how late a
	// REVOKE takes effect, as docs/guides/caching.md promises.
	descriptionLife = time.Second
	// renewAfter is the age at which one client asks again, while the others go on.
	renewAfter = descriptionLife * 3 / 4
	// maxDescriptions bounds descriptions, and maxDeclared the parameters whose types a client may declare.
	maxDescriptions = 4096
	maxDeclared     = 8
)

var factsStatement = wire.Own(pgcatalog.PointFactsSQL)

// descriptionKey is all that a shard's answer depends on, besides its catalogs.
type descriptionKey struct {
	plan                  *plan.Statement
	keyspace              *keyspace.Keyspace
	shard, user, settings string
	declared              int
	types                 [maxDeclared]uint32
}

// description is a shard's answer.
type description struct {
	*point.Description
	signature wire.Signature
	asked     time.Time
	epoch     uint64 // of the shard's view by then
}

// descriptionEntry has the last answer, which is zero before the first.
type descriptionEntry struct {
	description
	renewing bool
}

// standing says whether a description may be used under the shard's present view, and whether it is time to ask again.
//
// A commit that alters a keyspace's table is answered only when each sidecar has heard a new view, or its confirmation
// has expired. So a description of before that commit is not used after the answer.
func (d *description) standing(epoch uint64, now time.Time) (valid, due bool) {
	age := now.Sub(d.asked)
	valid = d.Description != nil && d.epoch == epoch && age < descriptionLife
	return valid, !valid || age >= renewAfter
}

func refused(why string) description {
	return description{Description: &point.Description{Refusal: why}}
}

// tableOf returns a keyspace's table with its schema, if the cluster has recorded that.
func tableOf(t *topology.Topology, ks *keyspace.Keyspace) string {
	if record := t.Table(ks.Table); record != nil {
		return record.Name
	}
	return ks.Table
}

// description returns what a shard says of a statement for this client. sql is as for decide.
func (r *cachedRead) description(
	st *exec.Statement, sql []byte, ks *keyspace.Keyspace, shard string,
) (description, error) {
	// the loop's clock stands still during a long turn
	e := r.w.e
	c := r.w.c
	now := time.Now()
	view, confirmed := e.deps.Shards.Confirmation(shard).View()
	switch {
	case now.Sub(confirmed) >= e.cfg.ViewTTL:
		return refused("the shard has not confirmed its view"), nil
	case len(st.Types) > maxDeclared || slices.ContainsFunc(st.Types, wire.IsUserType):
		return refused("the types of the parameters are not supported"), nil
	}
	key := descriptionKey{
		plan: st.Plan, keyspace: ks, shard: shard, user: c.User, settings: c.Parsing(),
	}
	key.declared = copy(key.types[:], st.Types)
	if n := e.alterations.Load(); n != e.describedAt {
		e.describedAt = n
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
	switch valid, due := entry.standing(view.Epoch, now); {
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

// askDescription has a session with the client's role and settings describe a statement, without running it.
func (c *client) askDescription(
	st *wire.Statement, by *syntax.Point, ks *keyspace.Keyspace, shard string,
) (description, error) {
	rows, err := c.Ask(shard, st, factsStatement, point.FactsArgument(by))
	pg, rejected := errors.AsType[*pgconn.PgError](err)
	switch {
	case c.Task().Interrupted() != nil:
		return description{}, c.Task().Interrupted()
	case err != nil && (!rejected || pg.Code == sqlerr.Cancelled || pg.Code == sqlerr.LockNotAvailable):
		return description{}, err // the statement would wait as long again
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
