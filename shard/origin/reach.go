package origin

import (
	"fmt"
	"slices"
	"strconv"

	"ringside/shard"
	"ringside/shard/keyspace"
)

// events is a set of kinds of changes, by the bits of pg_trigger.tgtype.
type events int

const (
	onInsert events = 4
	onDelete events = 8
	onUpdate events = 16
)

func eventsOf(kind keyspace.OpKind) events {
	switch kind {
	case keyspace.Insert:
		return onInsert
	case keyspace.Update:
		return onUpdate
	case keyspace.Delete:
		return onDelete
	}
	return onInsert | onUpdate
}

// reach is the part of a table's description that tells which writes may cascade, and to which relations.
//
// A write checks the triggers and rules again (noCascadeSQL). It need not check Trees: a new table or partition is
// followed by a flush, whose epoch ends the description.
type reach struct {
	Triggered events              // fire a trigger of the application, or the action of a foreign key
	Volatile  bool                // a default, constraint or policy calls a function that may write
	RunsCode  bool                // a write may run any function of a user, or the action of a foreign key
	Trees     map[string][]uint32 // by the table of each keyspace: it, its partitions and its children
}

// writingTriggerSQL is the condition that the trigger g may change rows. The OIDs, which PostgreSQL keeps fixed, are of
// the functions behind CASCADE, SET NULL and SET DEFAULT. ringside's triggers are told by name, which costs a write
// less than shard.OwnTriggerSQL would. That of a cached table counts, so that the write takes its notice.
const writingTriggerSQL = `g.tgenabled <> 'D' and case
	when g.tgisinternal then g.tgfoid = any ('{1646,1647,1650,1651,1652,1653}')
	when ` + tokenTriggerSQL + ` then true
	else not (g.tgname ^@ 'ringside_guard' or g.tgname ^@ 'ringside_report_') end`

// callsOnSessionSQL is the condition that a default, a constraint or a policy of the relations own.ids calls set_config
// or a function for advisory locks or sizes. pg_depend lacks built-in functions, whose OIDs PostgreSQL keeps fixed.
const callsOnSessionSQL = `exists (select from (
		select adbin::text from pg_catalog.pg_attrdef where adrelid = any (own.ids)
		union all select conbin::text from pg_catalog.pg_constraint where conrelid = any (own.ids)
		union all select pg_catalog.concat(polqual, polwithcheck) from pg_catalog.pg_policy where polrelid = any (own.ids)
	) e(tree) where e.tree collate "C" ~ 'funcid (2078|288[0-9]|289[0-2]|3089|309[0-6]|2286|2325|2332|299[78]) ')`

// reachSQL is the reach of the table $1 among the tables $2, as JSON. It locks none of them.
var reachSQL = `with recursive tree (name, id) as (
	select u.name, ` + shard.ResolveTableSQL("u.name") + `::oid from pg_catalog.unnest($2::text[] || $1::text) u(name)
	union
	select tree.name, h.inhrelid from tree join pg_catalog.pg_inherits h on h.inhparent = tree.id
), own (ids) as materialized (select array(select tree.id from tree where tree.name = $1::text))
select pg_catalog.json_build_object(
	'triggered', (select pg_catalog.bit_or(g.tgtype) from pg_catalog.pg_trigger g
		where g.tgrelid = any (own.ids) and ` + writingTriggerSQL + `),
	'volatile', called.volatile is true, 'runsCode', called.functions > 0 or ` + callsOnSessionSQL + `
		or exists (select from pg_catalog.pg_attribute a where a.attrelid = any (own.ids) and a.atttypid >= 16384)
		or exists (select from pg_catalog.pg_trigger g
			where g.tgrelid = any (own.ids) and not ` + tokenTriggerSQL + ` and ` + writingTriggerSQL + `),
	'trees', (select pg_catalog.json_object_agg(x.name, x.ids) from (
		select name, pg_catalog.array_agg(id::bigint order by id) from tree where id is not null group by name
	) x(name, ids)))
from own, lateral (select pg_catalog.bool_or(f.provolatile = 'v' and f.probin is null), pg_catalog.count(*) from (
		select tableoid, oid from pg_catalog.pg_attrdef where adrelid = any (own.ids)
		union all select tableoid, oid from pg_catalog.pg_constraint where conrelid = any (own.ids)
		union all select tableoid, oid from pg_catalog.pg_policy where polrelid = any (own.ids)) o(class, id)
	join pg_catalog.pg_depend d on (d.classid, d.objid) = (o.class, o.id)
	join pg_catalog.pg_proc f on (f.tableoid, f.oid) = (d.refclassid, d.refobjid)
	where (f.probin is null or f.provolatile <> 'i') and f.pronamespace::regnamespace::text <> 'ringside'
) called (volatile, functions)`

// watchList has the relations whose changes a cascading write looks for. Its slices have one element for each relation
// of each keyspace.
type watchList struct {
	relations []uint32
	keyspaces []*keyspace.Keyspace
	reporters []string // their IDs
}

func newWatchList(r reach, among []*keyspace.Keyspace) (l watchList) {
	for _, ks := range among {
		id := ReporterOf(ks).ID
		for _, relation := range r.Trees[ks.Table] {
			l.relations = append(l.relations, relation)
			l.keyspaces = append(l.keyspaces, ks)
			l.reporters = append(l.reporters, id)
		}
	}
	return l
}

// cascades reports whether a write of that kind may change cached rows other than its own.
func (t *table) cascades(kind keyspace.OpKind) bool {
	// An insert locks its partition only after it has taken its snapshot, so noCascadeSQL could miss a new trigger.
	// Nor does it see the triggers of the tables behind a view.
	unchecked := kind == keyspace.Insert && t.kind == "p" || t.kind == "v"
	return len(t.among) > 0 && (t.reach.Triggered&eventsOf(kind) != 0 || t.reach.Volatile || t.rules || unchecked)
}

// noCascadeSQL returns, by the kind of write, the condition under which the result of cascades still holds.
func (t *table) noCascadeSQL() map[keyspace.OpKind]string {
	relations := t.regclass + "::oid"
	if tree := t.reach.Trees[t.name]; !slices.Equal(tree, []uint32{t.oid}) {
		oids := arrayLiteral(tree, func(oid uint32) string { return strconv.FormatUint(uint64(oid), 10) })
		relations = "any (" + oids + "::oid[] || " + relations + ")"
	}
	conditions := map[keyspace.OpKind]string{}
	for _, kind := range []keyspace.OpKind{
		keyspace.Upsert, keyspace.Insert, keyspace.Update, keyspace.Delete, keyspace.Increment,
	} {
		conditions[kind] = "true"
		if len(t.among) > 0 && !t.cascades(kind) {
			conditions[kind] = fmt.Sprintf(`not exists (select from pg_catalog.pg_trigger g
	where g.tgrelid = %s and g.tgtype::int & %d <> 0 and %s)
and not exists (select from pg_catalog.pg_rewrite r where r.ev_class = %s and r.ev_type <> '1')`,
				relations, eventsOf(kind), writingTriggerSQL, t.regclass)
		}
	}
	return conditions
}
