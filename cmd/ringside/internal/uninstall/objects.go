package uninstall

import (
	"context"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgcatalog"
	"ringside/shard"
)

// catalogRelations are those of shard.OwnRelationsSQL that the catalog has. A shard has the others.
const catalogRelations = `'{balancer,catalog,driver,move,move_part}'::name[]`

// kind says how an object is dropped.
type kind string

const (
	ownTable         kind = "table"
	ownView          kind = "view"
	ownFunction      kind = "function"
	largeObject      kind = "large object"
	trigger          kind = "trigger"
	index            kind = "index"
	partitionedIndex kind = "partitioned index"
	column           kind = "column"
	inheritedColumn  kind = "inherited column" // goes with its parent's
	publication      kind = "publication"
)

// object is something that ringside has made in a database.
type object struct {
	Kind kind
	// Its address in pg_depend.
	Class, OID int64
	Sub        int32

	Name     string // quoted, as its DROP statement has it
	Table    string // the application's table that it is on, quoted; else empty
	TableOID int64
	Owner    string // quoted; empty if the session's role may drop it
}

// objectsSQL lists what ringside has made, but for the publication. $1: with the shard's half, $2: with the catalog's,
// $3: OwnFunctions, $4: the result of uncommentedSQL. Parent tables come before their children.
//
// The server has named the index of ringside.attach after its columns, as it would name one of the application on that
// column, so that one must also go on with the primary key.
const objectsSQL = `with stored as (
	select a.* from pg_attribute a join pg_attrdef f on f.adrelid = a.attrelid and f.adnum = a.attnum
	where $1::boolean and a.attname = 'ringside_vnode' and a.attgenerated = 's'
		and pg_get_expr(f.adbin, f.adrelid) ~ '^ringside\.vnode\('),
found (kind, class, oid, sub, name, tbl, owner) as (
	select case relkind when 'v' then 'view' else 'table' end, tableoid, oid, 0, oid::regclass::text, 0::oid, relowner
	from pg_class where relnamespace = to_regnamespace('ringside') and relkind in ('r', 'v')
		and relname = any (` + shard.OwnRelationsSQL + `)
		and case when relname = any (` + catalogRelations + `) then $2::boolean else $1 end
	union all
	select 'function', p.tableoid, p.oid, 0, p.oid::regprocedure::text, 0, p.proowner
	from unnest($3::text[]) f join pg_proc p on p.oid = to_regprocedure('ringside.' || f) where $1
	union all
	select 'large object', 'pg_largeobject'::regclass, l.oid, 0, l.oid::text, 0, l.lomowner
	from pg_largeobject_metadata l where $1 and l.oid in (
		select objoid from pg_description
		where classoid = 'pg_largeobject'::regclass and description = 'ringside.forwarding'
		union all select $4::bigint::oid)
	union all
	select 'trigger', tableoid, oid, 0, quote_ident(tgname), tgrelid, null from pg_trigger
	where $1 and ` + shard.OwnTriggerSQL + ` and tgparentid = 0
	union all
	select case c.relkind when 'I' then 'partitioned index' else 'index' end, c.tableoid, c.oid, 0,
		c.oid::regclass::text, x.indrelid, null
	from pg_index x join pg_class c on c.oid = x.indexrelid
	where $1 and c.relname ~ 'ringside.*_idx[0-9]*(_cc(new|old)[0-9]*)?$' and not c.relispartition and not x.indisunique
		and case when (x.indrelid, x.indkey[0]) in (select attrelid, attnum from stored)
		then c.relname ~ '_ringside_idx' or x.indpred is null and x.indkey[1:] = (
			select k.indkey[:k.indnkeyatts - 1] from pg_index k where k.indrelid = x.indrelid and k.indisprimary)
		else c.relname ~ '_ringside_idx' and pg_get_indexdef(c.oid, 1, false) ~ '^ringside\.vnode\(' end
	union all
	select case when attislocal then 'column' else 'inherited column' end, 'pg_class'::regclass, attrelid, attnum,
		attname::text, attrelid, null
	from stored)
select f.kind, f.class::bigint, f.oid::bigint, f.sub, f.name, coalesce(t.oid::regclass::text, ''), f.tbl::bigint,
	case when pg_has_role(o.owner, 'usage') then '' else o.owner::regrole::text end
from found f left join pg_class t on t.oid = f.tbl, lateral (select coalesce(f.owner, t.relowner)) o(owner)
where t.relpersistence is distinct from 't'
order by exists (select from pg_inherits where inhrelid = f.tbl), 6, 1, 5`

// uncommentedSQL finds the large object of ringside.forwarding if it has no comment, as before schema version 11. A
// restore may have given its number to one of the application, so its content counts too: it is empty, or ends in an
// empty line after the numbers of all vnodes.
const uncommentedSQL = `select coalesce((
	select l.oid::bigint from ringside.forwarding f join pg_largeobject_metadata l on l.oid = f.lo
	where case when obj_description(l.oid, 'pg_largeobject') is null and pg_has_role(l.lomowner, 'usage')
		then lo_get(l.oid, 0, 1) = '' or encode(lo_get(l.oid, 131072, 8388608), 'hex') ~ '0a0a$' end), 0)`

func (db *database) findObjects(ctx context.Context, tx pgx.Tx) ([]object, error) {
	var uncommented int64
	if db.asShard.ours() {
		if err := tx.QueryRow(ctx, uncommentedSQL).Scan(&uncommented); err != nil {
			return nil, err
		}
	}
	return collect[object](ctx, tx, objectsSQL, db.asShard.ours(), db.asCatalog.ours(),
		pgcatalog.OwnFunctions, uncommented)
}

// dependent is an object of the application that needs one of ringside's, as the server describes the two.
type dependent struct {
	What, On string
	InSchema bool // it only lies in the schema ringside
}

// dependentsSQL lists what depends on the objects $1, $2, $3 or on the schema. The parts of an object count as that
// object. What the server would drop with a column without a word, such as an index or a constraint, is no part of it.
//
// The server records no dependencies for a function whose body is a string, so those are searched for the pattern $4.
const dependentsSQL = `with recursive own (class, oid, sub) as (
	select class::oid, oid::oid, sub from unnest($1::bigint[], $2::bigint[], $3::int[]) as o(class, oid, sub)
	union
	select d.classid, d.objid, d.objsubid
	from own o join pg_depend d on d.refclassid = o.class and d.refobjid = o.oid and o.sub in (0, d.refobjsubid)
	where d.deptype in ('i', 'P') or d.deptype = 'a' and (o.sub = 0 or d.classid = 'pg_attrdef'::regclass)),
needs as (
	select d.*, false as in_schema
	from own o join pg_depend d on d.refclassid = o.class and d.refobjid = o.oid and o.sub in (0, d.refobjsubid)
	union all
	select d.*, true from pg_depend d
	where d.refclassid = 'pg_namespace'::regclass and d.refobjid = to_regnamespace('ringside') and d.deptype = 'n')
select coalesce(
		(select pg_describe_object('pg_class'::regclass, r.ev_class, 0) from pg_rewrite r
			where n.classid = r.tableoid and n.objid = r.oid and r.rulename = '_RETURN'),
		pg_describe_object(n.classid, n.objid, n.objsubid)),
	pg_describe_object(n.refclassid, n.refobjid, n.refobjsubid), n.in_schema
from needs n
where not exists (select from own o where o.class = n.classid and o.oid = n.objid and o.sub in (0, n.objsubid))
union
select pg_describe_object(p.tableoid, p.oid, 0), (regexp_match(p.prosrc, $4::text, 'i'))[1], false from pg_proc p
where p.oid >= 16384 and p.prosrc ~* $4 and (p.tableoid, p.oid) not in (select class, oid from own)
order by 1, 2`

func findDependents(ctx context.Context, tx pgx.Tx, objects []object) ([]dependent, error) {
	var classes, oids []int64
	var subs []int32
	for _, o := range objects {
		classes, oids, subs = append(classes, o.Class), append(oids, o.OID), append(subs, o.Sub)
	}
	return collect[dependent](ctx, tx, dependentsSQL, classes, oids, subs, mentions(objects))
}

// mentions returns a regular expression for the names by which a function's text would use the objects. Pure.
func mentions(objects []object) string {
	var names []string
	for _, o := range ofKind(objects, ownFunction, ownTable, ownView) {
		name, _, _ := strings.Cut(strings.TrimPrefix(o.Name, "ringside."), "(")
		names = append(names, strings.Trim(name, `"`))
	}
	pattern := `\mringside"?\."?(?:` + strings.Join(names, "|") + `)\M`
	if len(names) == 0 {
		pattern = `x^` // matches nothing
	}
	if len(ofKind(objects, column)) > 0 {
		pattern += `|\mringside_vnode\M`
	}
	return "(" + pattern + ")"
}

func ofKind(objects []object, kinds ...kind) []object {
	return slices.DeleteFunc(slices.Clone(objects), func(o object) bool { return !slices.Contains(kinds, o.Kind) })
}
