package cdc

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"ringside/internal/each"
	"ringside/internal/pgcatalog"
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
		tables = each.AppendNew(tables, ks.Table)
	}
	v := survey{version: s.version, relations: map[string]relation{}, fingerprints: fingerprints{}}
	definitions := map[string]string{}
	var batch pgx.Batch
	// The planner overestimates recursive queries, and would compile this one each time. A setting of the session
	// would not hold behind a pooler.
	batch.Queue(`select pg_catalog.set_config('jit', 'off', true)`)
	batch.Queue(shard.RelationsSQL(), tables).Query(func(rows pgx.Rows) error {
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

// countedSQL begins the statements of a heartbeat, so that they do not show in pgcatalog.ActivitySQL.
const countedSQL = `with counted as (update ringside.watcher set report = report` + pgcatalog.CountedReportSQL + `) `

// activity returns the value of pgcatalog.ActivitySQL, or "" if the shard does not tell.
func (s *site) activity(ctx context.Context) (value string) {
	ctx, done := s.bounded(ctx)
	defer done()
	_ = s.conn.QueryRow(ctx, pgcatalog.ActivitySQL).Scan(&value) // the survey that follows reports a broken session
	return value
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
