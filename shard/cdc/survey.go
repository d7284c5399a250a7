package cdc

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"ringside/shard"
	"ringside/shard/keyspace"
)

// survey is what a shard publishes, and what its tables are.
type survey struct {
	version      int // of the server
	publication  publication
	relations    map[string]relation // by the name that keyspaces give them; one that does not exist is the zero value
	fingerprints fingerprints
}

// signature is the same for two surveys if a session that was begun for one is right for the other.
func (v survey) signature() string {
	v.publication.others = nil
	return fmt.Sprint(v.publication, v.relations) // maps are printed in order
}

func (v survey) covers(keyspaces []*keyspace.Keyspace) coverage {
	return v.publication.covers(keyspaces, v.relations)
}

// relationSQL describes each of the tables $1. It reads catalogs only and calls nothing that locks a table, so it waits
// for no migration. Its subqueries are correlated so that they use the catalogs' indexes, however large those are.
//
// The fingerprint leaves out what changes no cached row: indexes, constraints, defaults and ringside's own triggers.
var relationSQL = `
select wanted.name, c.oid, n.nspname::text, c.relname::text, c.relkind::text, d.*
from pg_catalog.unnest($1::text[]) as wanted(name)
join pg_catalog.pg_class c on c.oid = ` + shard.ResolveTableSQL("wanted.name") + `::oid
join pg_catalog.pg_namespace n on n.oid = c.relnamespace, lateral (
with recursive tree (oid) as (
	select c.oid
	union
	select x from tree t, unnest(array(select i.inhrelid from pg_catalog.pg_inherits i where i.inhparent = t.oid)) x
), ancestor (oid) as (
	select c.oid
	union
	select x from ancestor t, unnest(array(select i.inhparent from pg_catalog.pg_inherits i where i.inhrelid = t.oid)) x
	where c.relispartition
), member as materialized (
	select l.oid, l.relfilenode, l.relreplident, l.relpersistence = 'p' and l.relkind in ('r', 'p') as logged,
		l.relkind <> 'p' or not exists (select from pg_catalog.pg_inherits i where i.inhparent = l.oid) as leaf,
		array(select a.attname::text from pg_catalog.pg_attribute a
			where a.attrelid = l.oid and a.attnum > 0 and not a.attisdropped and (l.relreplident = 'f' or exists (
				select from pg_catalog.pg_index x where x.indrelid = l.oid and x.indisvalid and x.indimmediate
				and a.attnum = any ((x.indkey::int2[])[0:x.indnkeyatts - 1])
				and case l.relreplident when 'd' then x.indisprimary when 'i' then x.indisreplident else false end))
			order by a.attnum) as identity,
		array(select (g.tgname, g.tgfoid, g.tgtype, g.tgenabled, g.tgargs)::text from pg_catalog.pg_trigger g
			where g.tgrelid = l.oid and not g.tgisinternal and (select p.pronamespace from pg_catalog.pg_proc p
				where p.oid = g.tgfoid) is distinct from pg_catalog.to_regnamespace('ringside')::oid
			order by g.tgname) as triggers
	from pg_catalog.pg_class l where l.oid = any (array(select t.oid from tree t))
), named as (
	select x.name collate "C" as name, count(*) = (select count(*) from member m where m.leaf) as everywhere
	from member m, unnest(m.identity) as x(name) where m.leaf group by 1
), col as materialized (
	select a.attnum, a.attname, a.atttypid, a.atttypmod, a.attcollation, a.attgenerated
	from pg_catalog.pg_attribute a where a.attrelid = c.oid and a.attnum > 0
), used (oid) as (
	select a.atttypid from col a
	union
	select x from used u, unnest((
		select array[y.typelem, y.typbasetype]
			|| array(select a.atttypid from pg_catalog.pg_attribute a where a.attrelid = y.typrelid and a.attnum > 0)
			|| array(select r.rngsubtype from pg_catalog.pg_range r
				where y.typtype in ('r', 'm') and y.oid in (r.rngtypid, r.rngmultitypid))
		from pg_catalog.pg_type y where y.oid = u.oid)) x
)
select c.relkind <> 'p' and (select count(*) from tree) > 1 as heirs,
	case when (select bool_and(m.logged) from member m where m.leaf) then 'p' else 'u' end as persistence,
	(select bool_or(m.relreplident = 'f') from member m where m.leaf) as whole,
	(select bool_or(m.identity = '{}') from member m where m.leaf) as keyless,
	array(select x.name from named x where x.everywhere order by 1) as named,
	array(select a.attname::text from col a where a.attgenerated = 's' order by a.attnum) as stored,
	array(select a.attname::text from col a where a.attgenerated = 'v' order by a.attnum) as virtual,
	array(select t.oid from ancestor t where t.oid <> c.oid order by 1) as ancestors,
	pg_catalog.encode(pg_catalog.sha256(pg_catalog.convert_to((
		array(select (m.oid, m.relfilenode, m.relreplident, m.identity, m.triggers)::text from member m order by m.oid),
		array(select a::text from col a order by a.attnum),
		array(select (f.adnum, f.oid)::text from pg_catalog.pg_attrdef f
			where f.adrelid = c.oid and f.adnum = any (array(select a.attnum from col a where a.attgenerated = 'v'))
			order by f.adnum),
		array(select (select (y.oid, y.typbasetype, y.typtypmod,
				array(select (e.oid, e.enumlabel)::text from pg_catalog.pg_enum e where e.enumtypid = y.oid order by e.oid),
				array(select (a.attname, a.atttypid, a.atttypmod)::text from pg_catalog.pg_attribute a
					where a.attrelid = y.typrelid and a.attnum > 0 order by a.attnum))::text
			from pg_catalog.pg_type y where y.oid = u.oid) from used u order by u.oid),
		c.relrowsecurity, c.relforcerowsecurity,
		array(select (p.polcmd, p.polpermissive, p.polroles, p.polqual::text)::text from pg_catalog.pg_policy p
			where p.polrelid = c.oid order by p.oid),
		array(select w.ev_action::text from pg_catalog.pg_rewrite w where w.ev_class = c.oid and w.ev_type = '1')
	)::text, pg_catalog.getdatabaseencoding())), 'hex') as fingerprint
) d`

// publicationSQL describes our publication, and names the others that have all tables. It reads rows as JSON where
// their columns depend on the server's version.
const publicationSQL = `
select p.pubname::text, p.puballtables, p.pubinsert and p.pubupdate and p.pubdelete and p.pubtruncate and p.pubviaroot,
	coalesce(pg_catalog.to_jsonb(p) ->> 'pubgencols' = 's', false), p.oid::text || '.' || p.xmin::text,
	coalesce(r.prrelid, 0), coalesce(n.nspname::text, ''), coalesce(c.relname::text, ''),
	coalesce(r.oid::text || '.' || r.xmin::text, ''), pg_catalog.to_jsonb(r) ->> 'prqual' is not null,
	(select pg_catalog.array_agg(a.attname::text order by a.attnum) from pg_catalog.pg_attribute a
		where a.attrelid = r.prrelid and pg_catalog.to_jsonb(r) -> 'prattrs' @> pg_catalog.to_jsonb(a.attnum))
from pg_catalog.pg_publication p
left join pg_catalog.pg_publication_rel r on r.prpubid = p.oid
left join pg_catalog.pg_class c on c.oid = r.prrelid
left join pg_catalog.pg_namespace n on n.oid = c.relnamespace
where p.pubname = '` + Publication + `' or p.puballtables order by p.pubname`

// survey asks for the publication and for the tables of the keyspaces, in one round trip.
func (s *site) survey(ctx context.Context, keyspaces []*keyspace.Keyspace) (survey, error) {
	ctx, done := s.bounded(ctx)
	defer done()
	tables := []string{}
	for _, ks := range keyspaces {
		if !slices.Contains(tables, ks.Table) {
			tables = append(tables, ks.Table)
		}
	}
	v := survey{version: s.version, relations: map[string]relation{}, fingerprints: fingerprints{}}
	definitions := map[string]string{}
	var batch pgx.Batch
	// The planner overestimates recursive queries, and would compile this one each time. A setting of the session
	// would not hold behind a pooler.
	batch.Queue(`select pg_catalog.set_config('jit', 'off', true)`)
	batch.Queue(relationSQL, tables).Query(func(rows pgx.Rows) error {
		for rows.Next() {
			var r relation
			var table, definition string
			var stored []string
			err := rows.Scan(&table, &r.oid, &r.name.schema, &r.name.name, &r.kind, &r.heirs, &r.persistence, &r.full,
				&r.keyless, &r.named, &stored, &r.virtual, &r.ancestors, &definition)
			if err != nil {
				return err
			}
			if s.version < publishesGenerated {
				r.unsent = stored
			}
			v.relations[table], definitions[table] = r, definition
		}
		return nil
	})
	batch.Queue(publicationSQL).Query(v.publication.scan)
	if err := s.conn.SendBatch(ctx, &batch).Close(); err != nil {
		return survey{}, err
	}
	for _, ks := range keyspaces {
		v.fingerprints[ks.Name] = cmp.Or(definitions[ks.Table], "absent")
	}
	if s.timeline != "" && len(keyspaces) > 0 {
		v.fingerprints[allKeyspaces] = s.timeline
	}
	return v, nil
}

// scan reads the rows of publicationSQL.
func (p *publication) scan(rows pgx.Rows) error {
	p.tables = map[uint32]published{}
	for rows.Next() {
		var name string
		var row publication
		var oid uint32
		var t published
		err := rows.Scan(&name, &row.allTables, &row.complete, &row.generated, &row.mark,
			&oid, &t.name.schema, &t.name.name, &t.mark, &t.filtered, &t.columns)
		if err != nil {
			return err
		}
		if name != Publication {
			p.others = append(p.others, name)
			continue
		}
		p.exists, p.allTables, p.complete, p.generated, p.mark = true, row.allTables, row.complete, row.generated, row.mark
		if oid != 0 {
			p.tables[oid] = t
		}
	}
	return nil
}

// markPrefix begins what marks returns, beside the keyspaces that a follower knows.
const markPrefix = "followed: "

// marks says, for each keyspace that is followed, what that rests on: its table, and that it has been published ever
// since. The next follower compares: a publication that was dropped and made again, a table that was taken out of it
// for a moment, or another table of the same name, looks as before and is not the same.
func (v survey) marks(keyspaces []*keyspace.Keyspace) []string {
	marks := []string{markPrefix} // also if there are no others
	left := v.covers(keyspaces).left
	for _, ks := range keyspaces {
		if _, not := left[ks.Name]; !not {
			marks = append(marks, v.mark(ks))
		}
	}
	return marks
}

func (v survey) mark(ks *keyspace.Keyspace) string {
	r := v.relations[ks.Table]
	mark := fmt.Sprintf("%s%s, %d %s %s",
		markPrefix, describe(ks), r.oid, v.publication.mark, v.publication.tables[r.oid].mark)
	if len(r.ancestors) > 0 { // a partition's changes may be sent under the name of any of them
		mark += fmt.Sprint(" ", r.ancestors)
	}
	return mark
}

// missed returns the keyspaces that could be followed now and were not, or not as they are now, by the last follower,
// which left these marks. None, if that one left none at all: it was of a version that did not.
func (v survey) missed(keyspaces []*keyspace.Keyspace, marks []string) (names []string) {
	if !slices.Contains(marks, markPrefix) {
		return nil
	}
	left := v.covers(keyspaces).left
	for _, ks := range keyspaces {
		if _, not := left[ks.Name]; !not && !slices.Contains(marks, v.mark(ks)) {
			names = append(names, ks.Name)
		}
	}
	return names
}
