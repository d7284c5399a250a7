package mover

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/pgcatalog"
	"ringside/shard"
)

// TableError says why a table cannot be sharded or detached as it is, and what to do. Repeating the call does not help.
type TableError struct {
	Reason  string
	Missing bool // the shard has no such table
}

func (e *TableError) Error() string { return e.Reason }

// errNoSchema: a sidecar has yet to install or upgrade the schema ringside.
var errNoSchema = errors.New("it has not been set up for this version of ringside yet: try again in a moment")

// TableState is what one shard says of a table that can be sharded.
type TableState struct {
	Schema, Name string // unquoted
	Rows         int64  // as estimated
	Partitioned  bool
	Stored       bool // it has the column ringside_vnode
	Indexed      bool // Sharding.Index would build nothing
	Guarded      bool // Sharding.Guard would change no trigger
}

// Sharding is the work of sharding one table on one shard, in three steps: Check, Index and Guard. It adds no column
// and rewrites nothing. Each step may be repeated, also after a kill, and waits for another session's step on the same
// table. Only ctx bounds a step; its error then names the processes that it waited for.
//
// The connection must be a direct one, outside a transaction. After an error it may be closed.
type Sharding struct {
	Table  string // name or schema.name, unquoted
	Column string
	// Waiting, if not nil, is told what a step waits for, such as "process 4711", and "" when it goes on. It may be
	// called from another goroutine, but not concurrently, and not after the step has returned.
	Waiting func(what string)
}

// ShardTable gives a table on one shard the vnode index and the guard, or repairs them: see Sharding. Under
// Ring.TransientIndexes the index lasts only until DropIndexes, and TableWork.Prepare does without it.
func (m *Mover) ShardTable(ctx context.Context, shard, table, column string) error {
	s := Sharding{Table: table, Column: column}
	return onShard(ctx, shard, m.deps, func(ctx context.Context, conn *pgx.Conn) error {
		return s.run(ctx, conn, (*tableSession).index, (*tableSession).guard)
	})
}

// Check changes nothing. The error is a *TableError if the table cannot be sharded by the column.
func (s Sharding) Check(ctx context.Context, conn *pgx.Conn) (TableState, error) {
	t, err := findTable(ctx, conn, s.Table)
	if err != nil {
		return TableState{}, err
	}
	return t.check(ctx, s.Column)
}

// Index builds the vnode index while reads and writes go on.
func (s Sharding) Index(ctx context.Context, conn *pgx.Conn) error {
	return s.run(ctx, conn, (*tableSession).index)
}

// Guard adds the triggers. From then on the shard refuses writes of rows whose vnode it does not own.
func (s Sharding) Guard(ctx context.Context, conn *pgx.Conn) error {
	return s.run(ctx, conn, (*tableSession).guard)
}

type shardingStep func(t *tableSession, ctx context.Context, column string, state TableState) error

func (s Sharding) run(ctx context.Context, conn *pgx.Conn, steps ...shardingStep) error {
	return alterTable(ctx, conn, s.Table, s.Waiting, func(t *tableSession) error {
		for _, step := range steps {
			state, err := t.check(ctx, s.Column)
			if err != nil {
				return err
			}
			if err := step(t, ctx, s.Column, state); err != nil {
				return err
			}
		}
		return nil
	})
}

// tableSession is a session that works on one table. One goroutine uses it.
type tableSession struct {
	conn     *pgx.Conn
	oid      uint32
	name     string        // quoted, with its schema
	patience time.Duration // for each lock on the table; 0: unbounded
	waiting  func(what string)
	waitsFor string // what was last passed to waiting
}

// findTable resolves a table's name as keyspaces give it.
func findTable(ctx context.Context, conn *pgx.Conn, table string) (*tableSession, error) {
	var ready bool
	var oid *uint32
	var name *string
	err := conn.QueryRow(ctx, `select (`+pgcatalog.InstalledSQL("sharded_table", "tbl")+`),
	t.oid, (pg_catalog.pg_identify_object('pg_catalog.pg_class'::regclass, t.oid, 0)).identity
from (select `+shard.ResolveTableSQL("$1")+`::oid) as t(oid)`, table).Scan(&ready, &oid, &name)
	switch {
	case err != nil:
		return nil, err
	case !ready:
		return nil, errNoSchema
	case oid == nil || name == nil:
		return nil, &TableError{Missing: true, Reason: fmt.Sprintf(
			"it has no table %s: create it as it is on the other shards (pg_dump --schema-only)", table)}
	}
	return &tableSession{conn: conn, oid: *oid, name: *name}, nil
}

// call is an SQL call of a function of the schema ringside with the table and further text arguments.
func (t *tableSession) call(function string, arguments ...string) string {
	sql := fmt.Sprintf("ringside.%s(%d::oid", function, t.oid)
	for _, a := range arguments {
		sql += ", " + quoteText(a)
	}
	return sql + ")"
}

const tableStateSQL = `
with tree as (select c.* from ringside.table_tree($1::oid) p(rel) join pg_catalog.pg_class c on c.oid = p.rel)
select n.nspname, c.relname, (select coalesce(sum(greatest(reltuples, 0)), 0)::bigint from tree where relkind = 'r'),
	c.relkind = 'p', ringside.has_column(c.oid, 'ringside_vnode'), ringside.has_index(c.oid, $2),
	ringside.has_guard(c.oid, ringside.guard_arguments(c.oid, $2)) and not exists (` + untruncatedSQL + `),
	coalesce((select min(relnamespace::regnamespace::text) from tree
		where not pg_catalog.has_schema_privilege(relnamespace, 'create')), '')
from pg_catalog.pg_class c join pg_catalog.pg_namespace n on n.oid = c.relnamespace where c.oid = $1::oid`

// untruncatedSQL lists the tables of a tree, $1, that lack the trigger for TRUNCATE.
const untruncatedSQL = `select p.rel::oid, p.rel::text from ringside.table_tree($1::oid) p(rel) where not exists (
	select from pg_catalog.pg_trigger g
	where g.tgrelid = p.rel and g.tgname = 'ringside_guard_truncate' and g.tgenabled = 'A')`

func (t *tableSession) check(ctx context.Context, column string) (TableState, error) {
	if _, err := t.conn.Exec(ctx, `select `+t.call("check_table", column)); err != nil {
		return TableState{}, asTableError(err)
	}
	var s TableState
	var closedSchema string
	err := t.conn.QueryRow(ctx, tableStateSQL, t.oid, column).
		Scan(&s.Schema, &s.Name, &s.Rows, &s.Partitioned, &s.Stored, &s.Indexed, &s.Guarded, &closedSchema)
	if err != nil {
		return TableState{}, err
	}
	if s.Indexed && s.Guarded {
		return s, nil
	}
	if err := t.checkOwner(ctx); err != nil {
		return TableState{}, err
	}
	if !s.Indexed && closedSchema != "" {
		return TableState{}, &TableError{Reason: fmt.Sprintf(
			"the role may not create an index for table %s: grant it create on schema %s", t.name, closedSchema)}
	}
	return s, nil
}

// checkOwner refuses a table of which the role does not own every partition.
func (t *tableSession) checkOwner(ctx context.Context) error {
	var table, owner, role string
	err := t.conn.QueryRow(ctx, `select p.rel::text, c.relowner::regrole::text, pg_catalog.quote_ident(current_user)
from ringside.table_tree($1::oid) p(rel) join pg_catalog.pg_class c on c.oid = p.rel
where not pg_catalog.pg_has_role(c.relowner, 'usage') limit 1`, t.oid).Scan(&table, &owner, &role)
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return nil
	case err != nil:
		return err
	}
	return &TableError{Reason: fmt.Sprintf("table %s belongs to role %s, and only its owner may change its indexes "+
		"and triggers: make %s the owner or, unless %[2]s is a superuser, run \"grant %[2]s to %[3]s\"", table, owner, role)}
}

// asTableError turns what the functions of the schema ringside raise about a table into a *TableError.
func asTableError(err error) error {
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok {
		switch pg.Code {
		case "42809", "42703", "42704", "42P16", "42804", "42501":
			return &TableError{Reason: pg.Message}
		}
	}
	return err
}

// relation is the table or one of its partitions.
type relation struct {
	OID  uint32
	Name string // quoted
}

func (t *tableSession) relations(ctx context.Context, sql string, args ...any) ([]relation, error) {
	rows, _ := t.conn.Query(ctx, sql, args...) // CollectRows returns the error
	return pgx.CollectRows(rows, pgx.RowToStructByPos[relation])
}

func (t *tableSession) guard(ctx context.Context, column string, state TableState) error {
	if state.Guarded { // no lock is needed, but the table may have another owner, which needs its grant
		_, err := t.conn.Exec(ctx, `select `+t.call("guard_table", column))
		return err
	}
	// Partitions come one by one, so that the lock on all of them is held only for the row trigger.
	missing, err := t.relations(ctx, untruncatedSQL, t.oid)
	if err != nil {
		return err
	}
	for _, r := range missing {
		if r.OID == t.oid {
			continue
		}
		sql := fmt.Sprintf(`select ringside.guard_truncation(%d::oid)`, r.OID)
		if err := t.briefly(ctx, r, blockWrites, sql); err != nil && code(err) != "42P01" { // it was dropped meanwhile
			return err
		}
	}
	return t.briefly(ctx, t.whole(), blockWrites, `select `+t.call("guard_table", column))
}

func (t *tableSession) whole() relation { return relation{t.oid, t.name} }
