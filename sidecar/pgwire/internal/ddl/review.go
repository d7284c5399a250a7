package ddl

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"ringside/internal/check"
	"ringside/internal/each"
	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/topology"
)

// This file validates a migration by its result, before it commits. The transaction's sessions show that result, and
// the sidecar's sessions still show the tables as they were. Package check has the rules; only what the migration has
// added counts, so that a database with an old fault can be migrated, and repaired.

// sharedDefinitionsSQL lists the definitions that every shard needs alike, in a form that can be compared between
// shards.
const sharedDefinitionsSQL = "select ringside.shared_definitions()"

var (
	// definitionsStatement describes a shard's tables for package check.
	definitionsStatement = wire.Own(pgcatalog.DefinitionsSQL)
	// shardKeysStatement returns the shard key of each table that has the guard, by the table's OID, as JSON.
	shardKeysStatement = wire.Own("select ringside.shard_keys()")
	// sharedDefinitionsStatement runs sharedDefinitionsSQL in a client's session.
	sharedDefinitionsStatement = wire.Own(sharedDefinitionsSQL)
	// strayRowStatement tells whether the table $1 has a row whose shard key $2 belongs on another shard. If $2 is
	// empty, any row counts.
	strayRowStatement = wire.Own("select ringside.has_stray_row($1, $2)")
	// clientTextStatement converts $1 from UTF-8 to the client's encoding.
	clientTextStatement = wire.Own("select pg_catalog.convert_from($1, 'UTF8')")
	// guardTableStatement puts the guard on the table $1, with the shard key $2.
	guardTableStatement = wire.Own(`select ringside.guard_table(
		pg_catalog.convert_from($1, 'UTF8')::pg_catalog.regclass, pg_catalog.convert_from($2, 'UTF8')::pg_catalog.name)`)
)

// review validates the tables that one transaction's DDL results in, by comparing them with the committed ones.
type review struct {
	// before holds the home shard's tables as they are committed, without the transaction's DDL. It is nil until they
	// are read.
	before *check.Placed
	// tables tracks the tables that the transaction shards because of a new foreign key.
	tables newTables
}

// loadCommitted reads the home shard's committed tables into r.before, unless it has already done so.
func (r *review) loadCommitted(env Env) (err error) {
	if r.before == nil {
		r.before, err = env.committedTables(env.Topology.Current().Home())
	}
	return err
}

// validate returns a refusal with SQLSTATE 0A000 if the transaction's DDL must not commit, and warns the client of
// lesser findings. It also keeps the partitions that the DDL has detached sharded, by giving each the guard that
// refuses rows of other shards. own is the schema with the uncommitted DDL, and hidden is true if a function or DO
// block has run some of the DDL.
func (r *review) validate(env Env, own *bind.Schema, hidden bool) error {
	if err := cmp.Or(r.loadCommitted(env), r.validateCode(env, own)); err != nil {
		return err
	}
	sessions, err := env.everyShard()
	if err != nil {
		return err
	}
	after, err := env.uncommittedTables(sessions)
	if err != nil {
		return err
	}
	if detached := check.Detached(r.before, after[0]); len(detached) > 0 {
		for _, s := range sessions {
			for _, table := range detached {
				s.Post(guardTableStatement, wire.BinaryArguments([]byte(table.Table), []byte(table.Column)))
			}
		}
		if after, err = env.uncommittedTables(sessions); err != nil {
			return err
		}
	}
	if err := r.report(env, check.Migrated(r.before, after[0])); err != nil {
		return err
	}
	for _, other := range after[1:] {
		if err := r.compare(env, after[0], other); err != nil {
			return err
		}
	}
	if hidden {
		if err := r.compareDefinitions(env, sessions); err != nil {
			return err
		}
	}
	for _, link := range check.UnvalidatedLinks(r.before, after[0]) {
		if err := tryLink(sessions, link); err != nil {
			return err
		}
	}
	return r.findStrayRows(sessions, check.Unverified(r.before, after[0]))
}

// refuseMigration returns the error, with SQLSTATE 0A000, that keeps a migration from committing. fix becomes its hint.
func refuseMigration(fix, format string, args ...any) error {
	err := sqlerr.Refuse(sqlerr.NotSupported, fix, "the migration cannot commit: %s", fmt.Sprintf(format, args...))
	err.Detail = "No shard has been changed."
	return err
}

// validateCode refuses a migration that adds code, such as a trigger or a default, for which the sidecar would have to
// refuse writes that work without it. It only warns of code that needs its statement to stay on one shard. own is the
// schema with the transaction's uncommitted DDL. If own seems to have such code, the sidecar first reloads its schema.
func (r *review) validateCode(env Env, own *bind.Schema) error {
	added := check.AddedCode(env.Schema.Code(), own.Code())
	if len(added) > 0 { // The schema may lack code that was just created directly on the shards.
		if err := env.Client.ReloadSchema(); err != nil {
			return err
		}
		added = check.AddedCode(cmp.Or(env.Schemas.Current(env.Topology.Current()), env.Schema).Code(), added)
	}
	for _, c := range added {
		switch {
		case c.Need == bind.NeedsOneShard:
			env.warn(c.Cure(), fmt.Sprint("statements on several shards will be refused, because ", c))
		case c.Need != bind.NeedsSequence || env.Client.RequireApart(c) != nil:
			return refuseMigration(c.Cure(), "%s", c)
		}
	}
	return nil
}

// report returns the error for the first finding, a problem that package check has found in the tables, that forbids
// the commit. If there is none, it warns the client of each finding.
func (r *review) report(env Env, found []check.Finding) error {
	if i := slices.IndexFunc(found, check.Finding.RefusesMigration); i >= 0 {
		return refuseMigration(found[i].MigrationCure(), "%s", found[i].Message)
	}
	for _, f := range found {
		env.warn(f.MigrationCure(), f.Message)
	}
	return nil
}

// compare reports the differences that the migration has added between the uncommitted tables of the home shard and
// those of another shard. As in report, each either refuses the migration or causes a warning.
func (r *review) compare(env Env, home, other *check.Placed) error {
	found := check.Differences(home.Shard, other.Shard, home.Layout)
	if len(found) == 0 {
		return nil
	}
	was, err := env.committedTables(other.Name)
	if err != nil {
		return err
	}
	return r.report(env, check.Added(check.Differences(r.before.Shard, was.Shard, r.before.Layout), found))
}

// compareDefinitions refuses a migration that makes the definitions that every shard needs alike differ between the
// home shard, whose session is first, and another shard. It is needed after DDL inside a function or DO block, which
// may have taken another path on each shard.
func (r *review) compareDefinitions(env Env, sessions []*backend.Backend) error {
	values, err := describeIn(sessions, sharedDefinitionsStatement)
	if err != nil {
		return err
	}
	for i, s := range sessions[1:] {
		differing, err := check.DifferingDefinitions(values[0][0], values[i+1][0])
		if err != nil {
			return err
		}
		if len(differing) == 0 {
			continue
		}
		home, homeErr := env.ReadCommitted(sessions[0].Shard(), sharedDefinitionsSQL)
		other, otherErr := env.ReadCommitted(s.Shard(), sharedDefinitionsSQL)
		if err := cmp.Or(homeErr, otherErr); err != nil {
			return err
		}
		old, err := check.DifferingDefinitions(home, other)
		if err != nil {
			return err
		}
		if n := slices.IndexFunc(differing, func(what string) bool { return !slices.Contains(old, what) }); n >= 0 {
			return refuseMigration("Its DDL must not depend on rows, since each shard has others. Send it as plain statements.",
				"%s would differ between the shards %s and %s", differing[n], sessions[0].Shard(), s.Shard())
		}
	}
	return nil
}

// tryLink refuses a NOT VALID foreign key that does not join the shard keys, if an existing row may refer to a row on
// another shard. It validates the key on each shard, and rolls that back. A single server would protect the parents of
// the older rows too, but no shard sees a row whose parent is on another.
func tryLink(sessions []*backend.Backend, link *pgcatalog.ForeignKey) error {
	validate := fmt.Sprintf("savepoint ringside_link; alter table %s validate constraint %s; "+
		"rollback to ringside_link; release ringside_link", link.From.Quoted, link.Quoted)
	for _, s := range sessions {
		encoded, err := s.Fetch(clientTextStatement, []byte(validate))
		if err == nil {
			err = s.Exec(string(encoded[0][0]))
		}
		if state := sqlerr.StateOf(err); state == sqlerr.ForeignKeyViolation || state == sqlerr.NotSupported {
			return refuseMigration("Give each row the shard key of the row that it refers to. If those parents exist nowhere, "+
				"add COMMENT ON CONSTRAINT "+link.Quoted+" ... IS 'ringside: local' to the same transaction.",
				"foreign key %s does not join the shard keys, and rows of %s on shard %s may refer to another shard's",
				link.Name, link.From.Quoted, s.Shard())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// findStrayRows refuses the migration if one of the tables has a row on a shard where it does not belong. The tables
// are those whose rows have not been checked against their shard keys as they were written.
func (r *review) findStrayRows(sessions []*backend.Backend, tables []check.Sharded) error {
	for _, table := range tables {
		switch shard, err := findRow(sessions, strayRowStatement, table); {
		case err != nil:
			return err
		case shard != "" && table.Column == "":
			return refuseMigration("Create the table empty, and insert its rows afterwards.",
				"%s would be a reference table with rows that only shard %s has", table.Table, shard)
		case shard != "":
			return refuseMigration("Leave the shard keys as they are, and insert rows only after their table has become "+
				"sharded. During a move, wait for its end.",
				"%s would have rows on shard %s whose %s leads to another shard", table.Table, shard, table.Column)
		}
	}
	return nil
}

// findRow runs search for the table in all sessions. It returns the first shard that answers true, or "" if none does.
func findRow(sessions []*backend.Backend, search *wire.Statement, table check.Sharded) (shard string, err error) {
	for _, s := range sessions {
		s.TakeRows()
		s.Run(search, wire.BinaryArguments([]byte(table.Table), []byte(table.Column)), backend.Collect)
	}
	if err := backend.SettleAll(sessions); err != nil {
		return "", err
	}
	for _, s := range sessions {
		if wire.IsTrue(s.TakeLastRow()[0]) {
			shard = cmp.Or(shard, s.Shard())
		}
	}
	return shard, nil
}

// uncommittedTables returns the tables as each of the transaction's sessions sees them, with its uncommitted DDL, in
// the order of sessions.
func (env Env) uncommittedTables(sessions []*backend.Backend) ([]*check.Placed, error) {
	values, err := describeIn(sessions, definitionsStatement, shardKeysStatement)
	all := make([]*check.Placed, len(sessions))
	t := env.Topology.Current()
	env.Task.Offload(func(context.Context) {
		for i := 0; i < len(all) && err == nil; i++ {
			var keys map[uint32]string
			if err = json.Unmarshal(values[i][1], &keys); err == nil {
				keyOf := func(table *pgcatalog.Table) string { return keys[table.OID] }
				all[i], err = placedTables(t, sessions[i].Shard(), values[i][0], keyOf)
			}
		}
	})
	return all, err
}

// committedTables returns a shard's tables as they are committed, without the transaction's DDL. It takes the shard
// keys from the schema, because asking the shard for a key that was renamed would wait for the transaction's own lock.
func (env Env) committedTables(shard string) (placed *check.Placed, err error) {
	definitions, err := env.ReadCommitted(shard, pgcatalog.DefinitionsSQL)
	if err != nil {
		return nil, err
	}
	t := env.Topology.Current()
	schema := env.Schema
	keyOf := func(table *pgcatalog.Table) string {
		r, _ := schema.Lookup(nil, table.Schema, table.Name)
		return r.GuardedBy
	}
	env.Task.Offload(func(context.Context) { placed, err = placedTables(t, shard, definitions, keyOf) })
	return placed, err
}

// placedTables decodes a shard's definitions, and classifies its tables by the records in t, as routing does. A guard
// makes a table sharded too. keyOf returns the shard key that a table's guard names, or "".
func placedTables(
	t *topology.Topology, shard string, definitions []byte, keyOf func(*pgcatalog.Table) string,
) (*check.Placed, error) {
	db, err := pgcatalog.Decode(definitions)
	if err != nil {
		return nil, err
	}
	placed := &check.Placed{Shard: check.Shard{Name: shard, Definitions: db}}
	placed.Layout.Lenient, placed.Layout.PerShard = t.Format() < topology.Format3, t.PerShard()
	for _, table := range db.Tables {
		switch record := t.Table(table.Plain()); {
		case record != nil && record.Kind == topology.ShardedTable && table.Root() == table:
			placed.AddSharded(table, cmp.Or(keyOf(table), record.Column))
		case record != nil && record.Kind == topology.ReferenceTable:
			placed.Layout.Reference = append(placed.Layout.Reference, check.Reference{Table: record.Name})
		case record == nil && table.HasGuard:
			placed.AddSharded(table, keyOf(table))
		case record != nil:
			placed.KeptHome = append(placed.KeptHome, record.Name)
		}
	}
	return placed, nil
}

// describingStatements are sent before and after queries of the system catalogs in a client's session. They give those
// queries fixed settings, and then restore the client's.
var describingStatements = struct{ before, after []*wire.Statement }{
	before: []*wire.Statement{
		wire.Own("savepoint ringside_catalog"),
		wire.Own(`select pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true),
			pg_catalog.set_config('jit', 'off', true), pg_catalog.set_config('statement_timeout', '0', true),
			pg_catalog.set_config('quote_all_identifiers', 'off', true)`),
	},
	after: []*wire.Statement{wire.Own("rollback to ringside_catalog"), wire.Own("release ringside_catalog")},
}

// describeIn runs queries of the system catalogs that return one value each, in all sessions and in one round trip.
// values[i][j] is the value of query j in session i. It sends no Sync.
func describeIn(sessions []*backend.Backend, queries ...*wire.Statement) (values [][][]byte, err error) {
	for _, s := range sessions {
		s.TakeRows()
		for _, st := range describingStatements.before {
			s.Post(st, wire.NoArguments)
		}
		for _, st := range queries {
			s.Run(st, wire.BinaryArguments(), backend.Collect)
		}
		for _, st := range describingStatements.after {
			s.Post(st, wire.NoArguments)
		}
		s.Flush()
	}
	for _, s := range sessions {
		err = cmp.Or(err, s.Await())
		values = append(values, each.Map(s.TakeRows(), func(row [][]byte) []byte { return row[0] }))
	}
	return values, err
}
