package origin

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/pgcatalog/fetch"
	"ringside/internal/pgpool"
	"ringside/shard"
)

// nextValuesSQL draws $2 values of the sequence $1, and up to $3 more that the session would otherwise keep as its
// CACHE. The caller may never use those, so they must be few of the values that the sequence has left, and half of its
// range must be left.
//
// The message makes the commit wait for the log, which nextval alone does only once in 32 values:
//
//  1. Another session's nextval logs the next 32 values, and does not commit yet.
//  2. This one draws one of them. A row with it is committed on another shard.
//  3. This shard crashes or fails over without the record, and gives the value again.
const nextValuesSQL = `with drawn as materialized (
	select array(select pg_catalog.nextval($1::oid) from pg_catalog.generate_series(1, $2::int + coalesce((
		select least($3::int, (q.seqcache - $2::int % q.seqcache) % q.seqcache, ahead / 1024)::int
		from pg_catalog.pg_sequence q,
			lateral (select case when q.seqincrement > 0 then q.seqmax else q.seqmin end::numeric) e(final),
			lateral (select (final - coalesce(pg_catalog.pg_sequence_last_value(q.seqrelid), q.seqstart))
				/ q.seqincrement) a(ahead)
		where q.seqrelid = $1::oid and q.seqcache > 1 and 2 * ahead >= (final - q.seqstart) / q.seqincrement), 0))) as list)
` + pgpool.SynchronousSQL + `, list, ` + noBoundSQL + `, ` + messageIfNeededSQL + `::text from drawn`

// messageSQL takes the place of messageIfNeededSQL on a server that withholds its positions in the log.
const (
	messageSQL         = `pg_catalog.pg_logical_emit_message(true, 'ringside_ids', '')`
	messageIfNeededSQL = `case when pg_catalog.pg_current_wal_flush_lsn() < pg_catalog.pg_current_wal_insert_lsn()
	or pg_catalog.current_setting('synchronous_standby_names') <> '' then ` + messageSQL + ` end`
)

// boundSQL takes the place of noBoundSQL where raisedSQL is used. See UniqueShards.IDBound.
const (
	noBoundSQL = `null::pg_catalog.int8, null`
	boundSQL   = `ringside.id_bound($1::oid, list[1]),
	ringside.note_draw($1::oid, list[pg_catalog.cardinality(list)])::text`
)

// raisedSQL makes a SELECT evaluate nothing and return no row while the sequences are behind (sql/44-failover.sql).
const raisedSQL = ` where ringside.sequences_raised()`

// ErrSequencesBehind says that the home shard may have forgotten ids that it has given. A *shard.DownError wraps it.
var ErrSequencesBehind = errors.New("after a restart, failover or restore its sequences must first be checked " +
	"against the ids of all shards")

// columnSequencesSQL lists the columns of the table $1 that take a sequence's values as they are. The table has one row
// at least, if it exists.
var columnSequencesSQL = `select coalesce(n.attname, ''), coalesce(n.sequence, 0)
from (select ` + shard.ResolveTableSQL("$1") + `) t(id) left join lateral (
	select a.attname, d.refobjid from pg_catalog.pg_attribute a
	join pg_catalog.pg_attrdef f on (f.adrelid, f.adnum) = (a.attrelid, a.attnum)
	join pg_catalog.pg_depend d on (d.classid, d.objid) = (f.tableoid, f.oid)
	join pg_catalog.pg_sequence q on (d.refclassid, d.refobjid) = ('pg_catalog.pg_class'::regclass, q.seqrelid)
	where a.attrelid = t.id and pg_catalog.pg_get_expr(f.adbin, f.adrelid) ~ $$^nextval\('[^']*'::regclass\)$$
	union all
	select a.attname, d.objid from pg_catalog.pg_attribute a
	join pg_catalog.pg_depend d on (d.refobjid, d.refobjsubid) = (a.attrelid, a.attnum) and d.deptype = 'i'
	where a.attrelid = t.id and d.classid = 'pg_catalog.pg_class'::regclass and d.refclassid = d.classid
) n(attname, sequence) on true where t.id is not null`

// NextValues draws needed values of a sequence, given by its OID, and at most spare more, which fill up a multiple of
// its CACHE. They are on disk and on the synchronous standbys when it returns. If the server refuses, as at the end of
// the sequence, the error is no *shard.DownError. It may be ErrSequencesBehind.
func (f *Fleet) NextValues(ctx context.Context, name string, sequence uint32, needed, spare int) ([]int64, error) {
	if err := requireStandby(name, f.FailoverState(name)); err != nil {
		return nil, err
	}
	var values []int64
	var bound *int64
	err := f.askOfSequences(ctx, name, "usage", func(ctx context.Context, conn *pgx.Conn) error {
		return blameStandby(name, pgpool.Confirmed(conn, func() error {
			return f.ifRaised(name, conn, nextValuesSQL, func(sql string) error {
				if strings.HasSuffix(sql, raisedSQL) {
					sql = strings.Replace(sql, noBoundSQL, boundSQL, 1)
				}
				return pgpool.FirstOffered(conn, func(write string) error {
					draw := strings.Replace(sql, messageIfNeededSQL, write, 1)
					return conn.QueryRow(ctx, draw, sequence, needed, spare).Scan(nil, nil, &values, &bound, nil, nil)
				}, messageIfNeededSQL, messageSQL, pgpool.WriteWALSQL)
			})
		}))
	})
	if err != nil {
		return nil, err
	}
	if p, err := f.pool(name); err == nil && bound != nil {
		p.uniques.raiseBound(sequence, *bound)
	}
	return values, nil
}

// SequenceInfo describes a sequence.
type SequenceInfo struct {
	Server         string // differs after a restart or a failover
	Name           string // quoted, with its schema; empty if it is not visible to other sessions
	Increment, End int64
}

const describeSequenceSQL = `select extract(epoch from started)::text,
	coalesce(c.relnamespace::regnamespace::text || '.' || pg_catalog.quote_ident(c.relname), ''),
	coalesce(q.seqincrement, 0), coalesce(case when q.seqincrement > 0 then q.seqmax else q.seqmin end, 0)
from pg_catalog.pg_postmaster_start_time() started
left join pg_catalog.pg_sequence q on q.seqrelid = $1::oid
left join pg_catalog.pg_class c on c.oid = q.seqrelid and c.relpersistence <> 't'`

// DescribeSequence needs no right on the sequence, and waits for no lock on it.
func (f *Fleet) DescribeSequence(ctx context.Context, name string, sequence uint32) (s SequenceInfo, err error) {
	err = f.askOfSequences(ctx, name, "usage", func(ctx context.Context, conn *pgx.Conn) error {
		return conn.QueryRow(ctx, describeSequenceSQL, sequence).Scan(&s.Server, &s.Name, &s.Increment, &s.End)
	})
	return s, err
}

// CheckSequences returns ErrSequencesBehind if NextValues would.
func (f *Fleet) CheckSequences(ctx context.Context, name string) error {
	return f.onPrimary(ctx, name, func(ctx context.Context, conn *pgx.Conn) error {
		return f.ifRaised(name, conn, `select 1`, func(sql string) error { return conn.QueryRow(ctx, sql).Scan(nil) })
	})
}

// ifRaised has queryRow run sql with raisedSQL, unless the cluster has one shard or the schema is not upgraded.
func (f *Fleet) ifRaised(name string, conn *pgx.Conn, sql string, queryRow func(sql string) error) error {
	const oldSchemaKey, undefinedFunction = "ringside.no_sequence_check", "42883"
	notes := conn.PgConn().CustomData()
	if _, old := notes[oldSchemaKey]; old || len(*f.current.Load()) < 2 {
		return queryRow(sql)
	}
	err := queryRow(sql + raisedSQL)
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return &shard.DownError{Shard: name, Err: ErrSequencesBehind}
	case code(err) == undefinedFunction && strings.Contains(err.Error(), "ringside."): // not one of the server's
		notes[oldSchemaKey] = true
		return queryRow(sql)
	}
	return err
}

// ColumnSequences returns the OIDs of the sequences that number the columns of a keyspace's table, by column.
func (f *Fleet) ColumnSequences(ctx context.Context, name, table string) (map[string]uint32, error) {
	sequences := map[string]uint32{}
	err := f.askOfSequences(ctx, name, "usage", func(ctx context.Context, conn *pgx.Conn) (err error) {
		rows, _ := conn.Query(ctx, columnSequencesSQL, table) // Pairs returns the error
		sequences, err = fetch.Pairs[string, uint32](rows)
		return err
	})
	if err == nil && len(sequences) == 0 {
		err = fmt.Errorf("shard %s has no table %s", name, table)
	}
	delete(sequences, "")
	return sequences, err
}

// askOfSequences keeps the errors that concern one sequence from counting against the shard. ask needs that right.
func (f *Fleet) askOfSequences(ctx context.Context, name, right string, ask work) error {
	p, err := f.pool(name)
	if err != nil {
		return err
	}
	var refusal error
	err = p.run(ctx, pgpool.Request, func(ctx context.Context, conn *pgx.Conn) error {
		err := ask(ctx, conn)
		pg, ok := errors.AsType[*pgconn.PgError](err)
		switch {
		case ok && pg.Code == "42501":
			refusal = fmt.Errorf("shard %s: %s: grant %s on it to %s", name, pg.Message, right, quote(conn.Config().User))
		case ok && (pg.Code[:2] == "22" || pg.Code[:2] == "42" || pg.Code == "XX000"): // used up, or dropped
			refusal = fmt.Errorf("shard %s: %s", name, pg.Message)
		default:
			return err
		}
		return nil
	})
	return errors.Join(err, refusal)
}
