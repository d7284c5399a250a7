package origin

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgcatalog"
	"ringside/internal/pgcatalog/fetch"
	"ringside/internal/sql/bind"
	"ringside/shard/keyspace"
)

// This file applies the rules of CheckTable and Problems to a database that need not be a shard yet. It only reads.

// TableReview is what a sidecar would make of a keyspace.
type TableReview struct {
	Refusal *TableError        // what CheckTable would return; the sidecar does not start then
	Limits  []TableError       // what Problems would list
	Keys    [][]keyspace.Field // what TableKeys returns for its table
}

// ReviewTables returns a review for each of the keyspaces, as if they were served together by the named shard.
func ReviewTables(
	ctx context.Context, conn *pgx.Conn, shardName string, keyspaces []*keyspace.Keyspace,
) ([]TableReview, error) {
	set, err := keyspace.NewSet(keyspaces)
	if err != nil {
		return nil, err
	}
	p := reviewer(shardName, set)
	tables, err := p.fetchTables(ctx, conn, keyspaces)
	if err != nil {
		return nil, err
	}
	reviews := make([]TableReview, len(keyspaces))
	for i, ks := range keyspaces {
		r, t := &reviews[i], tables[ks.Table]
		r.Keys, _ = t.patternKeys()
		if r.Refusal = p.misfit(t, ks); r.Refusal == nil {
			t.setUp = true // as it will be
			r.Limits = slices.DeleteFunc(t.problems(shardName), func(e TableError) bool { return e.Keyspace != ks.Name })
		}
	}
	return reviews, nil
}

// tablesSQL is tableSQL for all of the tables $1, by name. It leaves out which of them are related, and the reach
// of writes, which would each take a look at all tables for each table.
var tablesSQL = `select ` + setUpSQL + `, (select pg_catalog.json_object_agg(asked.name, ` +
	descriptionSQL("asked.name", "") + `::json) from pg_catalog.unnest($1::text[]) asked (name))`

// fetchTables is describe for the tables of all keyspaces, in a number of statements that does not grow with them.
func (p *pool) fetchTables(ctx context.Context, conn *pgx.Conn, among []*keyspace.Keyspace) (map[string]*table, error) {
	var setUp bool
	var described map[string]*description
	names := slices.Compact(slices.Sorted(slices.Values(tableNames(among))))
	if err := conn.QueryRow(ctx, tablesSQL, pgx.QueryExecModeExec, names).Scan(&setUp, &described); err != nil {
		return nil, err
	}
	related := map[uint32][]string{} // by root
	for name, d := range described {
		if d != nil {
			related[d.Root] = append(related[d.Root], name)
		}
	}
	guards := sync.OnceValues(func() (*pgcatalog.Definitions, error) {
		return fetch.Definitions(ctx, conn, fetch.Parts{Guards: true, Only: names})
	})
	schema := sync.OnceValues(func() (*bind.Schema, error) { return readSpreadSchema(ctx, conn) })
	tables := map[string]*table{}
	for _, name := range names {
		t, d := &table{name: name, among: among, setUp: setUp}, described[name]
		if tables[name] = t; d == nil {
			continue
		}
		d.Related = related[d.Root]
		t.adopt(d)
		var err error
		if t.family, err = p.findFamily(d, among, func() (string, error) { return guardedBy(guards, d.Root) }); err != nil {
			return nil, err
		}
	}
	for _, t := range tables { // last, since reading the policies changes the search path of an open transaction
		if !t.hasPolicies() {
			continue
		}
		spread, err := schema()
		if err == nil {
			t.unsafePolicy, err = checkPolicies(ctx, conn, t, spread)
		}
		if err != nil {
			return nil, fmt.Errorf("table %s: %w", t.name, err)
		}
	}
	return tables, nil
}

// readSpreadSchema is pool.loadSchema over a connection of the caller's. It returns nil while the shard has all rows.
func readSpreadSchema(ctx context.Context, conn *pgx.Conn) (*bind.Schema, error) {
	read := func(sql string, into ...any) error {
		var batch pgx.Batch
		batch.Queue(readingSettingsSQL+catalogPath, "0") // only ctx limits it
		queueRow(&batch, sql, into...)
		return conn.SendBatch(ctx, &batch).Close()
	}
	var spread bool
	var references []string
	if err := read(layoutSQL, &spread, &references); err != nil || !spread {
		return nil, err
	}
	var snapshot pgcatalog.Snapshot
	if err := read(pgcatalog.ShardSQL, nil, &snapshot); err != nil {
		return nil, err
	}
	snapshot.KeepConditions(pgcatalog.Snapshot{})
	return bindByGuards(snapshot, references), nil
}

// guardedBy returns the shard key of the guard on a table; empty if it has none.
func guardedBy(read func() (*pgcatalog.Definitions, error), oid uint32) (string, error) {
	db, err := read()
	if err != nil || db.Table(oid) == nil || db.Table(oid).Guard == nil {
		return "", err
	}
	return db.Table(oid).Guard.Column, nil
}

// reviewer returns a pool without sessions, which can describe tables over a connection of the caller's.
func reviewer(shardName string, set *keyspace.Set) *pool {
	p := &pool{name: shardName, cfg: Config{Keyspaces: set}, word: &word{}, log: slog.New(slog.DiscardHandler)}
	p.tables.byName = map[string]*table{}
	return p
}

// TableKeys returns the unique keys of a table that can be the fields of a pattern, the primary key first. If there is
// none, reason says why.
func TableKeys(ctx context.Context, conn *pgx.Conn, name string) (keys [][]keyspace.Field, reason string, err error) {
	t, err := reviewer("", nil).fetchTable(ctx, conn, name, nil)
	if err != nil {
		return nil, "", err
	}
	keys, reason = t.patternKeys()
	return keys, reason, nil
}

func (t *table) patternKeys() (keys [][]keyspace.Field, reason string) {
	if reason = t.unusable(); reason != "" {
		return nil, reason
	}
	for _, numbers := range t.uniques {
		if fields, why := t.fieldsOf(numbers); why == "" {
			keys = append(keys, fields)
		} else {
			reason = cmp.Or(reason, why)
		}
	}
	if len(keys) > 0 {
		return keys, ""
	}
	return nil, cmp.Or(reason, "it has no primary key or unique index that covers all rows and is not deferrable")
}

// fieldsOf returns the fields that stand for the columns with these numbers, or why a column can hold none.
func (t *table) fieldsOf(numbers []int16) (fields []keyspace.Field, reason string) {
	names := map[int16]string{}
	for name, c := range t.columns {
		names[c.Num] = name
	}
	for _, number := range numbers {
		field, c := keyspace.Field{Name: names[number]}, t.columns[names[number]]
		switch {
		case c.isInteger():
			field.Type = keyspace.Int
		case c.Base == "uuid":
			field.Type = keyspace.UUID
		case !c.isText():
			return nil, fmt.Sprintf("key column %s is %s, and not an integer, uuid, text or varchar", field.Name, c.Shown)
		}
		if why := unfit(field, c); why != "" {
			return nil, fmt.Sprintf("key column %s: %s", field.Name, why)
		}
		fields = append(fields, field)
	}
	return fields, ""
}

func (c column) isText() bool { return c.Base == "text" || c.Base == "varchar" }
