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

// This file judges a migration by its result, before it commits. The transaction's own sessions show that result, and
// the sidecar's sessions still show the tables as they were. Package check has the rules; only what the migration has
// added counts, so that a database with an old fault can be migrated, and repaired.

const sharedDefinitionsSQL = "select ringside.shared_definitions()"

var (
	definitionsStatement       = wire.Own(pgcatalog.DefinitionsSQL)
	shardKeysStatement         = wire.Own("select ringside.shard_keys()")
	sharedDefinitionsStatement = wire.Own(sharedDefinitionsSQL)
	strayRowStatement          = wire.Own("select ringside.has_stray_row($1, $2)")
	clientTextStatement        = wire.Own("select pg_catalog.convert_from($1, 'UTF8')") // in the client's encoding
	guardTableStatement        = wire.Own(`select ringside.guard_table(
		pg_catalog.convert_from($1, 'UTF8')::pg_catalog.regclass, pg_catalog.convert_from($2, 'UTF8')::pg_catalog.name)`)
)

// review is that of one transaction.
type review struct {
	before *check.Placed // the home shard, as committed; nil until it is read
	tables newTables
}

// remember reads the home shard's tables as they are committed, unless it has.
func (r *review) remember(env Env) (err error) {
	if r.before == nil {
		r.before, err = env.committedTables(env.Topology.Current().Home())
	}
	return err
}

// judge returns 0A000 if the transaction's DDL must not commit. own is the schema that it has made, and hidden says
// that code has run some of the DDL.
func (r *review) judge(env Env, own *bind.Schema, hidden bool) error {
	if err := cmp.Or(r.remember(env), r.judgeCode(env, own)); err != nil {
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

func refuseMigration(cure, format string, args ...any) error {
	err := sqlerr.Refuse(sqlerr.NotSupported, cure, "the migration cannot commit: %s", fmt.Sprintf(format, args...))
	err.Detail = "No shard has been changed."
	return err
}

// judgeCode refuses code that writes which work now would be refused for.
func (r *review) judgeCode(env Env, own *bind.Schema) error {
	added := check.AddedCode(env.Schema.Code(), own.Code())
	if len(added) > 0 { // the schema may lack code that was just made directly on the shards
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

// report returns the error for the first finding that refuses a migration. If there is none, it warns of each.
func (r *review) report(env Env, found []check.Finding) error {
	if i := slices.IndexFunc(found, check.Finding.RefusesMigration); i >= 0 {
		return refuseMigration(found[i].MigrationCure(), "%s", found[i].Message)
	}
	for _, f := range found {
		env.warn(f.MigrationCure(), f.Message)
	}
	return nil
}

// compare refuses new differences between the tables of the home shard and another.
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

// compareDefinitions follows DDL inside code, which may have taken another path on each shard.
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

// tryLink validates a foreign key that is NOT VALID and does not join the shard keys, and undoes that. One server would
// protect the parents of the older rows too, but no shard sees a row whose parent is on another.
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

// findStrayRows searches tables whose rows no guard has checked.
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

// findRow returns the first shard on which a search of a table answers yes; empty: none does.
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

// committedTables takes the shard keys from the schema. To ask the shard for a key that was renamed would wait for the
// transaction's own lock.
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

// placedTables joins a shard's tables with the cluster's records, as routing does: a guard makes a table sharded too,
// and names its key.
func placedTables(
	t *topology.Topology, shard string, definitions []byte, keyOf func(*pgcatalog.Table) string,
) (*check.Placed, error) {
	db, err := pgcatalog.Decode(definitions)
	if err != nil {
		return nil, err
	}
	placed := &check.Placed{Shard: check.Shard{Name: shard, Definitions: db}}
	placed.Layout.Lenient = t.Format() < topology.Format3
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

// describingStatements surround queries of the catalogs in a client's session, whose settings they leave as they were.
var describingStatements = struct{ before, after []*wire.Statement }{
	before: []*wire.Statement{
		wire.Own("savepoint ringside_catalog"),
		wire.Own(`select pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true),
			pg_catalog.set_config('jit', 'off', true), pg_catalog.set_config('statement_timeout', '0', true),
			pg_catalog.set_config('quote_all_identifiers', 'off', true)`),
	},
	after: []*wire.Statement{wire.Own("rollback to ringside_catalog"), wire.Own("release ringside_catalog")},
}

// describeIn runs queries of one value each in several sessions, in one round trip. It sends no Sync.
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
