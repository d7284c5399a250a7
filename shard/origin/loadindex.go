package origin

import (
	"slices"

	"ringside/shard/keyspace"
)

// lookupSQL narrows uniqueSQL to the indexes in which a load can look up each key. They compare as the load's condition
// does, and cover all rows, which they do not for a table with children by INHERITS. It lists none on a shard whose
// schema lacks ringside.plan_by_index.
const lookupSQL = uniqueSQL + ` and not (c.relkind = 'r' and c.relhassubclass) and not exists (
	select from pg_catalog.generate_series(0, x.indnkeyatts - 1) as i(n)
	join pg_catalog.pg_attribute a on a.attrelid = x.indrelid and a.attnum = x.indkey[i.n]
	join pg_catalog.pg_opclass o on o.oid = x.indclass[i.n]
	where x.indcollation[i.n] <> a.attcollation or o.opcname not in ('int2_ops', 'int4_ops', 'int8_ops', 'uuid_ops',
		'text_ops', 'text_pattern_ops', 'varchar_ops', 'varchar_pattern_ops')
) and exists (
	select from pg_catalog.pg_proc f join pg_catalog.pg_namespace s on s.oid = f.pronamespace
	where s.nspname = 'ringside' and f.proname = 'plan_by_index'
		and pg_catalog.has_function_privilege(f.oid, 'execute'))`

// canLookUp reports whether one of the indexes of lookupSQL has exactly the fields of ks.
func (t *table) canLookUp(ks *keyspace.Keyspace) bool {
	return slices.ContainsFunc(t.lookups, func(index []int16) bool {
		lacks := func(f keyspace.Field) bool { return !slices.Contains(index, t.columns[f.Name].Num) }
		return len(index) == len(ks.Fields) && !slices.ContainsFunc(ks.Fields, lacks)
	})
}

// joinRows returns the join that gives each key of a load its row, by the condition match on the alias t, and the
// expression for that row as JSON. It is row_to_json of the whole row, and not a list of columns, so that a prepared
// statement survives a changed table and shows its new columns at once; t.*, since t alone would be a column of that
// name if there is one.
//
// OFFSET 0 keeps the planner from merging the lookups into a hash join, which reads the whole table. Without an index
// that is the better plan, since it reads the table once and not once for each key.
func (t *table) joinRows(ks *keyspace.Keyspace, match string) (join, body string) {
	const whole = `row_to_json(t.*)::text`
	if !t.canLookUp(ks) {
		return "\nleft join " + t.quoted + " t on " + match, whole
	}
	return "\nleft join lateral (select " + whole + " from " + t.quoted + " t where " + match +
		" and ringside.plan_by_index() offset 0) as found(body) on true", "found.body"
}
