package ddl

import (
	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
	"ringside/internal/sql/wire"
)

// ALTER TABLE takes its locks on all shards before it runs on any, so that breaking a deadlock undoes only a LOCK.
// A rewrite of the table then runs once, and PostgreSQL's logical decoding does not meet this case:
//
//  1. ALTER TABLE updates a row of pg_class, and is rolled back to a savepoint.
//  2. Its retry rewrites the table, and stores another row of pg_class in the same place.
//  3. The decoder dates that row by step 1, sees it too early, and fails with "unexpected duplicate for tablespace".

// lockedTablesStatement resolves the names in $1, of which the first is the altered table. It adds, at position 0, the
// tables that foreign keys join to that table's columns $2 or constraints $3. It leaves out views, whose tables LOCK
// would lock too.
var lockedTablesStatement = wire.Own(`
	with named as (
		select pg_catalog.to_regclass(pg_catalog.convert_from(name, 'UTF8'))::pg_catalog.oid as oid, position
		from pg_catalog.unnest($1::pg_catalog.bytea[]) with ordinality n(name, position)
	), joined as (
		select case when k.conrelid = t.oid then k.confrelid else k.conrelid end, 0
		from named t join pg_catalog.pg_attribute a on a.attrelid = t.oid
		join pg_catalog.pg_constraint k on k.contype = 'f'
			and (k.conrelid = t.oid and a.attnum = any(k.conkey) or k.confrelid = t.oid and a.attnum = any(k.confkey))
		where t.position = 1 and pg_catalog.convert_to(a.attname::pg_catalog.text, 'UTF8') = any($2::pg_catalog.bytea[])
		union select case when k.conrelid = t.oid then k.confrelid else k.conrelid end, 0
		from named t join pg_catalog.pg_constraint d on d.conrelid = t.oid
		join pg_catalog.pg_constraint k on k.contype = 'f' and (k.oid = d.oid or d.contype <> 'f' and k.conindid = d.conindid)
		where t.position = 1 and pg_catalog.convert_to(d.conname::pg_catalog.text, 'UTF8') = any($3::pg_catalog.bytea[])
	)
	select pg_catalog.format('%s.%I', c.relnamespace::pg_catalog.regnamespace, c.relname), position = 1, position = 0
	from (table named union table joined) t join pg_catalog.pg_class c on c.oid = t.oid and c.relkind in ('r', 'p')
	order by position <> 1, position, c.oid`)

// TableLock is a lock as LOCK TABLE names it.
type TableLock struct {
	// Table is the table's quoted name, with its schema.
	Table string
	// Mode is the lock mode in SQL, such as "access exclusive".
	Mode string
	// Children is true if the lock also covers the table's partitions and the tables that inherit from it.
	Children bool
}

// TableLocks returns the locks that the statement is certain to take, in the order in which it takes them. It asks the
// home shard to resolve the names. It returns none unless d.Required is set.
func (d *Definition) TableLocks() ([]TableLock, error) {
	alteration := &d.Statement.Plan.Alteration
	known := &alteration.Locks
	if !d.Required || known.Empty() {
		return nil, nil
	}
	names := []string{quoted(alteration.Table)}
	for _, table := range known.Referred {
		names = append(names, quoted(table))
	}
	rows, err := d.home.Fetch(lockedTablesStatement,
		wire.Array(wire.OIDBytea, names), wire.Array(wire.OIDBytea, known.Columns), wire.Array(wire.OIDBytea, known.Dropped))
	if err != nil {
		return nil, err
	}
	locks := make([]TableLock, len(rows))
	for i, row := range rows {
		altered := wire.IsTrue(row[1])
		joined := wire.IsTrue(row[2])
		locks[i] = TableLock{Table: string(row[0]), Mode: "share row exclusive"}
		locks[i].Children = altered && known.Children
		if joined || (altered && known.Exclusive) {
			locks[i].Mode = "access exclusive"
		}
	}
	return locks, nil
}

// quoted returns n as quoted SQL, with its schema if it has one.
func quoted(n bind.Name) string {
	if n.Schema == "" {
		return syntax.Quote(n.Name)
	}
	return syntax.Quote(n.Schema, n.Name)
}
