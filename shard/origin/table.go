package origin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/each"
	"ringside/internal/pgpool"
	"ringside/internal/sql/bind"
	"ringside/shard"
	"ringside/shard/keyspace"
)

// table is what a shard's catalog said of the table that a keyspace names. Only its atomic fields change.
type table struct {
	name     string // as keyspaces give it
	asked    time.Time
	epoch    uint64      // of the last view that was heard from the shard by then
	renewing atomic.Bool // a request is fetching the successor, and the others need not
	setUp    bool        // the database has ringside's schema

	described string    // the shard's answer
	sameSince time.Time // see spreadSchemas.sameSince

	// The following are zero if there is no such table.
	oid      uint32
	quoted   string // with its schema, as it stands in a statement
	regclass string // the same as a constant, which PostgreSQL resolves anew whenever the table has changed
	stamp    string // changes with the oid, with any column, and with secured
	kind     string // pg_class.relkind
	columns  map[string]column
	uniques  [][]int16 // the column numbers of each unique key, the primary key first
	lookups  [][]int16 // those of them in which a load can look up a key: see lookupSQL
	rules    bool      // it has rewrite rules

	// For the role of the dsn.
	readable, updatable bool
	secured             bool         // row security applies
	hides               bool         // and its policies may hide rows
	unsafePolicy        string       // see checkPolicies
	checkedBy           *bind.Schema // the one that it was given

	among  []*keyspace.Keyspace // the keyspaces that were served when it was fetched
	family family

	reach     reach
	code      atomic.Pointer[codeCheck] // see codeCheckOf
	watchedIn sync.Map                  // by a write's SQL: the epoch in which it last passed watchTableSQL
	watched   watchList
	noCascade map[keyspace.OpKind]string // see noCascadeSQL
	unfit     map[string]string          // why a keyspace's loads and writes are refused, by its name
}

// hidesSQL is an expression that tells whether row security may hide rows of the relation from the role. It hides none
// if a permissive policy is plainly true and no restrictive one is anything else.
func hidesSQL(relation string) string {
	return `case when pg_catalog.row_security_active(` + relation + `) then (
select not coalesce(bool_or(permissive and admits_all) and bool_and(permissive or admits_all), false) from (
	select p.polpermissive as permissive,
		coalesce(pg_catalog.pg_get_expr(p.polqual, p.polrelid) = 'true', not p.polpermissive) as admits_all
	from pg_catalog.pg_policy p where p.polrelid = ` + relation + ` and p.polcmd in ('r', '*') and exists (
		select from pg_catalog.unnest(p.polroles) as r(id)
		where case when r.id = 0 then true else pg_catalog.pg_has_role(r.id, 'usage') end)
) as policy) else false end`
}

// mayHideSQL is hidesSQL for a statement on t. The policies are left out unless t says that they apply, since every
// subquery costs time even if it does not run.
func (t *table) mayHideSQL() string {
	if t.secured {
		return hidesSQL(t.regclass)
	}
	return `pg_catalog.row_security_active(` + t.regclass + `)`
}

// tableSQL describes the table $1 in one snapshot, and tells which of the tables $2 have the same root.
var tableSQL = `select ` + setUpSQL + `, ` + tableDescriptionSQL

// Planning tableSQL takes a shard far longer than running it, and every sidecar sends it every tableLife. The function
// keeps the plan. It has the caller's search_path, by which it finds the tables.
var createDescribeSQL = `create or replace function ringside.describe_table(text, text[]) returns text
language plpgsql stable set plan_cache_mode = force_generic_plan set jit = off as $body$
begin
	return ` + tableDescriptionSQL + `;
end $body$;
grant execute on function ringside.describe_table(text, text[]) to public;
`

const storedTableSQL = `select true, ringside.describe_table($1::text, $2::text[])`

var tableDescriptionSQL = descriptionSQL("$1", `, 'reach', (`+reachSQL+`),
	'related', array(select o.name from (
			select u.name, `+shard.ResolveTableSQL("u.name")+` as id
			from pg_catalog.unnest($2::text[]) as u(name) offset 0
		) as o where coalesce(pg_catalog.pg_partition_root(o.id), o.id) = root.id)`)

const setUpSQL = `exists (select from pg_catalog.pg_class v join pg_catalog.pg_namespace n on n.oid = v.relnamespace
	where n.nspname = 'ringside' and v.relname = 'view')`

// descriptionSQL is an expression for the description of a table, or null. name is an expression too, and more has
// further arguments of json_build_object. The versions of the policies only make the text change with them.
func descriptionSQL(name, more string) string {
	return `(
select pg_catalog.json_build_object('oid', c.oid::bigint, 'root', root.id::bigint, 'kind', c.relkind,
	'quoted', q.name, 'literal', pg_catalog.quote_literal(q.name),
	'stamp', pg_catalog.concat(c.oid, pg_catalog.row_security_active(c.oid), array(
		select a.xmin from pg_catalog.pg_attribute a where a.attrelid = c.oid and a.attnum > 0 order by a.attnum)),
	'rules', exists (select from pg_catalog.pg_rewrite r where r.ev_class = c.oid and r.ev_type <> '1'),
	'readable', pg_catalog.has_table_privilege(c.oid, 'select') and pg_catalog.has_schema_privilege(n.oid, 'usage'),
	'updatable', pg_catalog.has_any_column_privilege(c.oid, 'update'),
	'secured', pg_catalog.row_security_active(c.oid), 'hides', ` + hidesSQL("c.oid") + `,
	'policies', array(select p.xmin from pg_catalog.pg_policy p where p.polrelid = c.oid order by p.oid),
	'columns', (` + columnsSQL + `),
	'uniques', (` + uniqueSQL + `), 'lookups', (` + lookupSQL + `),
	'primaryKey', array(select a.attname from pg_catalog.pg_constraint k
		join pg_catalog.pg_attribute a on a.attrelid = k.conrelid and a.attnum = any (k.conkey)
		where k.conrelid = root.id and k.contype = 'p')` + more + `)::text
from pg_catalog.pg_class c join pg_catalog.pg_namespace n on n.oid = c.relnamespace,
	lateral (select pg_catalog.format('%I.%I', n.nspname, c.relname)) as q(name),
	lateral (select coalesce(pg_catalog.pg_partition_root(c.oid)::oid, c.oid)) as root(id)
where c.oid = ` + shard.ResolveTableSQL(name) + `)`
}

// description is the answer to tableSQL.
type description struct {
	OID, Root                                  uint32
	Kind, Quoted, Literal, Stamp               string
	Rules, Readable, Updatable, Secured, Hides bool
	Columns                                    map[string]column
	Uniques, Lookups                           [][]int16
	PrimaryKey, Related                        []string
	Reach                                      reach
}

// fetchTable asks the shard about a table. among are the keyspaces that are served.
func (p *pool) fetchTable(
	ctx context.Context, conn *pgx.Conn, name string, among []*keyspace.Keyspace,
) (*table, error) {
	t := &table{name: name, asked: time.Now(), among: among}
	var answer []byte
	sql := tableSQL
	if p.hasStored.Load() {
		sql = storedTableSQL
	}
	// The statement is not prepared, because it is also sent when a session has lost its prepared statements.
	err := conn.QueryRow(ctx, sql, pgx.QueryExecModeExec, name, tableNames(among)).Scan(&t.setUp, &answer)
	if err != nil || answer == nil {
		return t, err
	}
	var d description
	if err := json.Unmarshal(answer, &d); err != nil {
		return nil, fmt.Errorf("the description of table %s: %w", name, err)
	}
	t.adopt(&d)
	t.described = string(answer)
	t.family, err = p.findFamily(&d, among, func() (string, error) { return fetchShardedBy(ctx, conn, d.Root) })
	return t, err
}

// adopt sets what follows from a description, but for the family.
func (t *table) adopt(d *description) {
	t.oid, t.quoted, t.regclass, t.stamp = d.OID, d.Quoted, d.Literal+"::pg_catalog.regclass", d.Stamp
	t.kind, t.columns, t.rules = d.Kind, d.Columns, d.Rules
	t.readable, t.updatable, t.secured, t.hides = d.Readable, d.Updatable, d.Secured, d.Hides
	t.reach, t.watched = d.Reach, newWatchList(d.Reach, t.among)
	t.noCascade = t.noCascadeSQL()
	t.uniques, t.lookups = d.Uniques, d.Lookups
	t.unfit = t.unfitKeys()
}

func tableNames(of []*keyspace.Keyspace) []string {
	return each.Map(of, func(ks *keyspace.Keyspace) string { return ks.Table })
}

func (t *table) exists() bool { return t.oid != 0 }

// tableLife is how long a description is used. Statements notice by themselves that it is outdated, except where
// the name has come to mean a table earlier in the search_path, or the table has become a partition of another
// keyspace's. Where migrations are watched, a flush follows these, and its new epoch ends the description sooner.
const tableLife = 10 * time.Second

// describe returns the description of a table, which may not exist. It asks the shard the first time, every tableLife,
// when the keyspaces or the shard's epoch have changed, and with refresh. The error may be an *unreadError.
func (p *pool) describe(ctx context.Context, conn *pgx.Conn, name string, refresh bool) (*table, error) {
	known, among := p.knownTable(name), p.keyspaces()
	view, _ := p.word.confirmation.View()
	refresh = refresh || known != nil && len(known.unfit) > 0 // so that the refusals end with their cause
	if known != nil && known.hasPolicies() {
		last := p.spread.last.Load()
		refresh = refresh || last != nil && last.schema != known.checkedBy
	}
	if !refresh && known != nil && known.exists() && known.epoch >= view.Epoch && slices.Equal(known.among, among) {
		if time.Since(known.asked) < tableLife || !known.renewing.CompareAndSwap(false, true) {
			return known, nil
		}
		defer known.renewing.Store(false)
	}
	t, err := p.fetchTable(ctx, conn, name, among)
	if err != nil {
		return nil, err
	}
	t.epoch = view.Epoch
	t.sameSince = p.spread.sameSince(t)
	if t.hasPolicies() {
		spread, err := p.schemaFor(t)
		if err != nil {
			return nil, err
		}
		t.checkedBy = spread.schema
		if t.unsafePolicy, err = checkPolicies(ctx, conn, t, spread.schema); err != nil {
			return nil, err
		}
	}
	p.tables.Lock()
	known = p.tables.byName[name]
	isLatest := known == nil || !t.asked.Before(known.asked)
	if isLatest {
		p.tables.byName[name] = t
	}
	p.tables.Unlock()
	if isLatest {
		p.logProblems(known, t)
	}
	return t, nil
}

// table is describe for a load or a write, which needs the table to exist.
func (p *pool) table(ctx context.Context, conn *pgx.Conn, name string, refresh bool) (*table, error) {
	t, err := p.describe(ctx, conn, name, refresh)
	switch pg, answered := errors.AsType[*pgconn.PgError](err); {
	case answered && blameFor(pg) != blameTime: // such as a column's name that is not UTF-8
		return nil, p.serverRefusal(&table{name: name}, pg)
	case err != nil:
		return nil, err
	case t.unsafePolicy != "":
		return nil, p.refusal(t, t.unsafePolicy)
	case t.exists():
		return t, nil
	case !t.setUp:
		return nil, &shard.DownError{Shard: p.name, Err: errNotSetUp}
	}
	return nil, p.refusal(t, reasonMissing)
}

// describeAnew is describe with refresh, in a session of its own. It waits for a reading for at most AdminTimeout.
func (p *pool) describeAnew(ctx context.Context, class pgpool.Class, name string) (t *table, err error) {
	err = afterReadings(ctx, p.cfg.AdminTimeout, func() error {
		return p.run(ctx, class, func(ctx context.Context, conn *pgx.Conn) (err error) {
			t, err = p.describe(ctx, conn, name, true)
			return err
		})
	})
	return t, err
}

// knownTable returns the last description of a table, or nil.
func (p *pool) knownTable(name string) *table {
	p.tables.Lock()
	defer p.tables.Unlock()
	return p.tables.byName[name]
}

func (p *pool) keyspaces() []*keyspace.Keyspace {
	if p.cfg.Keyspaces == nil {
		return nil
	}
	return p.cfg.Keyspaces.Keyspaces()
}
