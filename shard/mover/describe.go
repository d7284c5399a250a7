package mover

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"ringside/shard"
)

// tablesSQL describes each guarded table as JSON for the type table. What holds for a partition counts for its root.
var tablesSQL = `
with sharded as materialized (
	select c.oid, c.relname, n.nspname, c.relkind, s.shard_by, s.stored, s.guarded, s.indexed
	from ringside.sharded_table s
	join pg_catalog.pg_class c on c.oid = s.tbl join pg_catalog.pg_namespace n on n.oid = c.relnamespace
), member as materialized (
	select t.oid as root, c.oid, c.relkind, c.reltuples, a.attnum as shard_by
	from sharded t
	cross join lateral (select t.oid union select p.relid::oid from pg_catalog.pg_partition_tree(t.oid) p) m(oid)
	join pg_catalog.pg_class c on c.oid = m.oid
	left join pg_catalog.pg_attribute a on a.attrelid = c.oid and a.attname = t.shard_by
), fires as (
	select m.root, g.tgname as name, g.tgenabled as enabled
	from member m join pg_catalog.pg_trigger g on g.tgrelid = m.oid
	where not g.tgisinternal and not ` + shard.OwnTriggerSQL + `
	union select m.root, r.rulename, r.ev_enabled
	from member m join pg_catalog.pg_rewrite r on r.ev_class = m.oid where r.ev_type <> '1'
)
select pg_catalog.json_build_object(
	'oid', t.oid::bigint, 'name', pg_catalog.format('%I.%I', t.nspname, t.relname),
	'schema', t.nspname, 'relation', t.relname, 'kind', t.relkind::text, 'encoding', pg_catalog.getdatabaseencoding(),
	'shard_by', pg_catalog.quote_ident(t.shard_by), 'shard_column', t.shard_by,
	'stored', t.stored, 'guarded', t.guarded, 'indexed', t.indexed,
	'rows', (select coalesce(sum(greatest(m.reltuples, 0)::bigint), 0) from member m where m.root = t.oid
		and m.relkind = 'r'),
	'bytes', (select sum(pg_catalog.pg_total_relation_size(m.oid)) from member m where m.root = t.oid),
	'secured', pg_catalog.row_security_active(t.oid),
	'may', pg_catalog.has_table_privilege(t.oid, 'select') and pg_catalog.has_table_privilege(t.oid, 'insert')
		and pg_catalog.has_table_privilege(t.oid, 'delete'),
	'columns', (select json_agg(json_build_object('name', pg_catalog.quote_ident(a.attname),
			'type', pg_catalog.format_type(a.atttypid, a.atttypmod),
			'generated', a.attgenerated <> '', 'not_null', a.attnotnull) order by a.attname)
		from pg_catalog.pg_attribute a where a.attrelid = t.oid and a.attnum > 0 and not a.attisdropped),
	'key', (select json_agg(json_build_object('name', pg_catalog.quote_ident(a.attname),
			'type', pg_catalog.format_type(a.atttypid, a.atttypmod), 'text', a.attcollation <> 0) order by k.i)
		from pg_catalog.pg_index x cross join lateral unnest(x.indkey::smallint[]) with ordinality as k(num, i)
		join pg_catalog.pg_attribute a on a.attrelid = x.indrelid and a.attnum = k.num
		where x.indrelid = t.oid and x.indisprimary and k.i <= x.indnkeyatts),
	'local', (select json_agg(x.indexrelid::regclass::text order by x.indexrelid)
		from member m join pg_catalog.pg_index x on x.indrelid = m.oid
		join pg_catalog.pg_class i on i.oid = x.indexrelid and not i.relispartition
		where m.root = t.oid and (x.indisunique or x.indisexclusion)
			and m.shard_by <> all((x.indkey::smallint[])[:x.indnkeyatts - 1])),
	'oid_columns', (select json_agg(pg_catalog.quote_ident(a.attname) order by a.attname)
		from pg_catalog.pg_attribute a join pg_catalog.pg_type y on y.oid = a.atttypid
		left join pg_catalog.pg_type e on e.oid = y.typelem
		where a.attrelid = t.oid and a.attnum > 0 and not a.attisdropped
			and 'pg_catalog.oid'::regtype in (y.oid, y.typbasetype, e.oid, e.typbasetype)),
	'large_objects', exists (select from pg_catalog.pg_largeobject_metadata l
		where l.oid not in (select f.lo from ringside.forwarding f)),
	'heirs', t.relkind = 'r' and exists (select from pg_catalog.pg_inherits h where h.inhparent = t.oid),
	'triggers', (select json_agg(distinct f.name) from fires f where f.root = t.oid and f.enabled in ('O', 'A')),
	'stubborn', (select json_agg(f.name order by f.name) from fires f where f.root = t.oid and f.enabled = 'A'),
	'replica', (select json_agg(f.name order by f.name) from fires f where f.root = t.oid and f.enabled = 'R'),
	'foreign', (select json_agg(json_build_object('name', k.conname,
			'from', k.conrelid::regclass::text, 'to', k.confrelid::regclass::text,
			'root', coalesce(pg_catalog.pg_partition_root(k.conrelid), k.conrelid::regclass)::text,
			'to_root', ` + rootNameSQL("k.confrelid") + `,
			'from_sharded', f.oid is not null, 'to_sharded', r.oid is not null,
			'to_reference', exists (select from pg_catalog.pg_trigger g
				where g.tgrelid = k.confrelid and g.tgname = 'ringside_reference')) order by k.conname)
		from pg_catalog.pg_constraint k
		left join member f on f.oid = k.conrelid left join member r on r.oid = k.confrelid
		where k.contype = 'f' and k.conparentid = 0 and t.oid in (f.root, r.root)),
	'links', ` + linksSQL + `)
from sharded t`

// describe lists the guarded tables of a shard, by name.
func describe(ctx context.Context, conn *pgx.Conn) ([]table, error) {
	rows, err := conn.Query(ctx, tablesSQL)
	if err != nil {
		return nil, err
	}
	tables, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (t table, err error) {
		var text []byte
		if err = row.Scan(&text); err == nil {
			err = json.Unmarshal(text, &t)
		}
		return t, err
	})
	slices.SortFunc(tables, func(a, b table) int { return strings.Compare(a.Name, b.Name) })
	if err != nil || !slices.ContainsFunc(tables, func(t table) bool { return t.muted() }) {
		return tables, err
	}
	may, err := mayMute(ctx, conn)
	for i := range tables {
		tables[i].Mute = may
	}
	return tables, err
}

// mayMute tries whether the role may keep triggers from firing. Managed services grant that by hooks of their own,
// which has_parameter_privilege does not see, and PostgreSQL 14 lacks that function.
func mayMute(ctx context.Context, conn *pgx.Conn) (bool, error) {
	begin, undo := `begin`, `rollback`
	if conn.PgConn().TxStatus() != 'I' {
		begin, undo = `savepoint mute`, `rollback to mute; release mute`
	}
	_, refused := conn.Exec(ctx, begin+"; "+mute)
	if refused != nil && code(refused) != "42501" {
		return false, refused
	}
	_, err := conn.Exec(ctx, undo)
	return refused == nil, err
}

// sameTables reports the first difference between what two shards would move; empty: there is none.
func sameTables(a, b []table, of, other string) string {
	if all := differences(a, b, of, other); len(all) > 0 {
		return all[0]
	}
	return ""
}

// differences lists what keeps rows from going between two shards with these tables. Pure.
func differences(a, b []table, of, other string) (out []string) {
	if len(a) > 0 && len(b) > 0 && a[0].Encoding != b[0].Encoding {
		// Pages and checksums go by the bytes of texts, and one encoding may lack the characters of the other.
		out = append(out, fmt.Sprintf("shard %s has the encoding %s, shard %s has %s: "+
			"create the new shard's database with the encoding of the others", of, a[0].Encoding, other, b[0].Encoding))
	}
	for i := range a {
		if o := tableNamed(b, a[i].Name); o == nil {
			out = append(out, a[i].onlyOn(of, other))
		} else if what := a[i].difference(o, of, other); what != "" {
			out = append(out, what)
		}
	}
	for i := range b {
		if tableNamed(a, b[i].Name) == nil {
			out = append(out, b[i].onlyOn(other, of))
		}
	}
	return out
}

func tableNamed(tables []table, name string) *table {
	if i := slices.IndexFunc(tables, func(t table) bool { return t.Name == name }); i >= 0 {
		return &tables[i]
	}
	return nil
}

func (t *table) onlyOn(has, lacks string) string {
	return fmt.Sprintf("table %s is sharded on shard %s, not on shard %s: run %s, or %s",
		t.Name, has, lacks, t.attaching(nil), t.detaching())
}

// difference says how the same table o on another shard differs; empty: in nothing that a move depends on.
func (t *table) difference(o *table, of, other string) string {
	switch {
	case t.ShardBy != o.ShardBy:
		return fmt.Sprintf("table %s is sharded by %s on shard %s, but by %s on shard %s: "+
			"run %s, then shard it by the column that placed its rows",
			t.Name, t.ShardBy, of, o.ShardBy, other, t.detaching())
	case !t.Stored && o.Stored:
		return o.difference(t, other, of)
	case t.Stored && !o.Stored:
		return fmt.Sprintf("table %s has the column ringside_vnode on shard %s, not on shard %s: "+
			"on shard %[3]s run select ringside.attach(%s, %s)",
			t.Name, of, other, quoteText(t.Name), quoteText(t.ShardColumn))
	case !slices.Equal(t.Columns, o.Columns):
		return fmt.Sprintf("table %s has other columns on shard %s than on shard %s: %s",
			t.Name, other, of, differing(t.Columns, o.Columns))
	case !slices.Equal(t.Key, o.Key):
		return fmt.Sprintf("table %s has another primary key on shard %s than on shard %s", t.Name, other, of)
	}
	return ""
}

func differing(a, b []column) string {
	var names []string
	for _, pair := range [][2][]column{{a, b}, {b, a}} {
		for _, c := range pair[0] {
			if !slices.Contains(pair[1], c) && !slices.Contains(names, c.Name) {
				names = append(names, c.Name)
			}
		}
	}
	return strings.Join(names, ", ")
}
