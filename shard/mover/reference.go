package mover

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"ringside/shard"
)

// This file reads what shards say of reference tables, and decides whether a shard can have a copy of them.

// reference is a table that is, or is to be, a reference table, as one shard describes it.
type reference struct {
	table
	Order  []string `json:"order"`  // of its columns
	Keys   []string `json:"keys"`   // the definitions of its foreign keys
	Owned  bool     `json:"owned"`  // the role may change its triggers
	Joined bool     `json:"joined"` // there is a foreign key from it or to it
	// Copy says that the shard has noted its rows as a copy, so that none of them is the user's (R2).
	Copy bool `json:"copy"`
}

// referenceSQL describes the table $1 on the shard $2 as JSON for the type reference.
var referenceSQL = `
with attribute as materialized (
	select a.* from pg_catalog.pg_attribute a
	where a.attrelid = ` + shard.ResolveTableSQL("$1") + ` and a.attnum > 0 and not a.attisdropped
)
select pg_catalog.json_build_object(
	'oid', t.oid::bigint, 'name', pg_catalog.format('%I.%I', n.nspname, t.relname),
	'schema', n.nspname, 'relation', t.relname, 'encoding', pg_catalog.getdatabaseencoding(),
	'owned', pg_catalog.pg_has_role(t.relowner, 'usage'),
	'keys', (select json_agg(d.text order by d.text collate "C") from pg_catalog.pg_constraint k,
		pg_catalog.pg_get_constraintdef(k.oid) d(text) where k.conrelid = t.oid and k.contype = 'f'),
	'order', (select json_agg(a.attname order by a.attnum) from attribute a),
	'joined', exists (select from pg_catalog.pg_constraint k where k.contype = 'f' and t.oid in (k.conrelid, k.confrelid)),
	'copy', exists (select from ringside.reference_copy c where c.tbl = t.oid and c.shard = $2),
	'secured', pg_catalog.row_security_active(t.oid),
	'columns', (select json_agg(json_build_object('name', pg_catalog.quote_ident(a.attname),
			'type', pg_catalog.format_type(a.atttypid, a.atttypmod),
			'generated', a.attgenerated <> '', 'not_null', a.attnotnull) order by a.attname) from attribute a),
	'key', (select json_agg(json_build_object('name', pg_catalog.quote_ident(k.col)) order by k.place)
		from ringside.primary_key(t.oid) k),
	'oid_columns', (select json_agg(pg_catalog.quote_ident(a.attname) order by a.attname)
		from attribute a join pg_catalog.pg_type y on y.oid = a.atttypid
		left join pg_catalog.pg_type e on e.oid = y.typelem
		where 'pg_catalog.oid'::regtype in (y.oid, y.typbasetype, e.oid, e.typbasetype)),
	'large_objects', exists (select from pg_catalog.pg_largeobject_metadata l
		where l.oid not in (select f.lo from ringside.forwarding f)))
from pg_catalog.pg_class t join pg_catalog.pg_namespace n on n.oid = t.relnamespace
where t.oid = ` + shard.ResolveTableSQL("$1")

// rootNameSQL is an expression for the unquoted schema.name of a relation, or of the root of its partition tree.
func rootNameSQL(oid string) string {
	return `(select root_n.nspname || '.' || root_c.relname
	from pg_catalog.pg_class root_c join pg_catalog.pg_namespace root_n on root_n.oid = root_c.relnamespace
	where root_c.oid = coalesce(pg_catalog.pg_partition_root(` + oid + `), ` + oid + `))`
}

// shardSession is a session on a named shard. The errors of its methods name the shard.
type shardSession struct {
	name string
	home bool
	conn *pgx.Conn
}

// withSession runs do with a session on a shard.
func (d Deps) withSession(ctx context.Context, name string, do func(shardSession) error) error {
	conn, err := dialOwned(ctx, name, d.DSN, d.Owns)
	if err != nil {
		return err
	}
	defer hangUp(ctx, conn)
	return do(shardSession{name, name == d.Ring().Home, conn})
}

func (s shardSession) exec(ctx context.Context, sql string, args ...any) error {
	_, err := s.conn.Exec(ctx, sql, args...)
	return onShardError(s.name, err)
}

// catalogError is onShardError for a statement that names nothing but the system catalogs and the schema ringside.
func (s shardSession) catalogError(err error) error {
	if c := code(err); c == "3F000" || c == "42P01" || c == "42883" {
		err = errNoSchema
	}
	return onShardError(s.name, err)
}

// references describes tables, in their order. The error wraps a *TableError if one is missing.
func (s shardSession) references(ctx context.Context, tables []string) ([]reference, error) {
	all := make([]reference, len(tables))
	for i, name := range tables {
		rows, _ := s.conn.Query(ctx, referenceSQL, name, s.name) // CollectRows has the error
		found, err := pgx.CollectRows(rows, pgx.RowTo[[]byte])
		if err != nil {
			return nil, s.catalogError(err)
		}
		if len(found) == 0 {
			return nil, onShardError(s.name, &TableError{Missing: true, Reason: fmt.Sprintf(
				"it has no table %s: create it as it is on the home shard (pg_dump --schema-only)", name)})
		}
		if err := json.Unmarshal(found[0], &all[i]); err != nil {
			return nil, onShardError(s.name, err)
		}
	}
	return all, nil
}

// copyState is how far one shard is set up for a reference table.
type copyState struct {
	Table    string // as it was asked for
	Exists   bool
	Attached bool     // it has its triggers
	Listed   []string // in this shard's ringside.reference_copy
}

var copyStatesSQL = `select w.name, t.rel is not null,
	ringside.reference_kind(t.rel) is not distinct from case when $2 then 'home' else 'copy' end,
	array(select c.shard from ringside.reference_copy c where c.tbl = t.rel)
from pg_catalog.unnest($1::text[]) with ordinality as w(name, i),
	lateral (select ` + shard.ResolveTableSQL("w.name") + `) t(rel) order by w.i`

// copyStates waits for no lock on the tables.
func (s shardSession) copyStates(ctx context.Context, tables []string) ([]copyState, error) {
	rows, _ := s.conn.Query(ctx, copyStatesSQL, tables, s.home) // CollectRows has the error
	states, err := pgx.CollectRows(rows, pgx.RowToStructByPos[copyState])
	return states, s.catalogError(err)
}

// withoutCopy returns the home shard's tables of which the named shard has no copy (R1, R2). there is nil if that shard
// could not be asked. Pure.
func withoutCopy(name string, home, there []copyState) (tables []string) {
	for i, h := range home {
		if h.Exists && (!slices.Contains(h.Listed, name) || there != nil && !slices.Contains(there[i].Listed, name)) {
			tables = append(tables, h.Table)
		}
	}
	return tables
}

// unfit says why the table cannot be a reference table on its shard, besides what ringside.check_reference says. Pure.
func (r *reference) unfit() string {
	switch {
	case !r.Owned:
		return fmt.Sprintf("table %s belongs to another role, and only its owner may add triggers: "+
			"grant that role to the role of the dsn", r.Name)
	case r.Secured:
		return fmt.Sprintf("row security hides rows of table %s from the role of the dsn: give it bypassrls", r.Name)
	case len(r.OIDColumns) > 0 && r.LargeObjects:
		return fmt.Sprintf("column %s of table %s can refer to large objects, which are not copied: "+
			"store the data as bytea", strings.Join(r.OIDColumns, ", "), r.Name)
	}
	return ""
}

// unlike says how the same table o on another shard differs in its definition; empty: in nothing that counts. Pure.
func (r *reference) unlike(o *reference, of, other string) string {
	const cure = ": make the definitions equal"
	if what := sameTables([]table{r.table}, []table{o.table}, of, other); what != "" {
		if r.Encoding != o.Encoding {
			return what
		}
		return what + cure
	}
	var what string
	switch {
	case !slices.Equal(r.Order, o.Order):
		what = "another order of its columns"
	case !slices.Equal(r.Keys, o.Keys):
		what = "other foreign keys"
	default:
		return ""
	}
	return fmt.Sprintf("table %s has %s on shard %s than on shard %s", r.Name, what, other, of) + cure
}

// fitReferences is references that refuses, with a *TableError, what cannot be a reference table.
func (s shardSession) fitReferences(ctx context.Context, tables []string) ([]reference, error) {
	all, err := s.references(ctx, tables)
	if err != nil {
		return nil, err
	}
	var reasons []string
	for i := range all {
		if why := all[i].unfit(); why != "" {
			reasons = append(reasons, why)
			continue
		}
		_, err := s.conn.Exec(ctx, `select ringside.check_reference($1::oid)`, uint32(all[i].OID))
		if unfit, ok := errors.AsType[*TableError](asTableError(err)); ok {
			reasons = append(reasons, unfit.Reason)
		} else if err != nil {
			return nil, s.catalogError(err)
		}
	}
	if len(reasons) > 0 {
		return nil, onShardError(s.name, &TableError{Reason: strings.Join(reasons, "; ")})
	}
	return all, nil
}

// replica is the home shard and one other, which has or gets copies of its tables.
type replica struct{ home, to shardSession }

// check changes nothing, and returns the tables as the other shard describes them. The error wraps a *TableError if
// that shard cannot get a copy of them as they are.
func (r replica) check(ctx context.Context, tables []string) ([]reference, error) {
	originals, err := r.home.fitReferences(ctx, tables)
	if err != nil {
		return nil, err
	}
	copies, err := r.to.fitReferences(ctx, tables)
	if err != nil {
		return nil, err
	}
	for i := range copies {
		if why := originals[i].unlike(&copies[i], r.home.name, r.to.name); why != "" {
			return nil, &TableError{Reason: why}
		}
		if err := r.checkRows(ctx, &copies[i]); err != nil {
			return nil, err
		}
	}
	i := slices.IndexFunc(copies, func(t reference) bool { return t.Joined })
	if i < 0 {
		return copies, nil
	}
	may, err := mayMute(ctx, r.to.conn)
	if err == nil && !may {
		err = &TableError{Reason: fmt.Sprintf("table %s has foreign keys, which must be off while rows are "+
			"copied: as a superuser, grant set on parameter session_replication_role to the role of the dsn "+
			"(PostgreSQL 15 or newer), or use the administrator's role of a managed service", copies[i].Name)}
	}
	return copies, onShardError(r.to.name, err)
}

// checkRows refuses a table in which a copy would replace rows of the user's.
func (r replica) checkRows(ctx context.Context, t *reference) error {
	if t.Copy {
		return nil
	}
	var filled bool
	err := r.to.conn.QueryRow(ctx, `select exists (select from `+t.Name+`)`, pgx.QueryExecModeExec).Scan(&filled)
	if err != nil || !filled {
		return onShardError(r.to.name, err)
	}
	d, err := r.differing(ctx, t)
	if err != nil || d.extra.count+d.changed.count == 0 {
		return err
	}
	// The rows may be a copy by now:
	//
	//  1. This check finds that the shard has no copy.
	//  2. KeepCopies commits one, and writers go on.
	//  3. This check compares a row that a writer has committed on the home shard, and not yet on this one.
	err = r.to.conn.QueryRow(ctx, `select exists (select from ringside.reference_copy where tbl = $1::oid and shard = $2)`,
		uint32(t.OID), r.to.name).Scan(&t.Copy)
	if err != nil || t.Copy {
		return onShardError(r.to.name, err)
	}
	d.missing = keySample{}
	return r.wouldLose(t, d.String())
}

func (r replica) wouldLose(t *reference, rows string) error {
	return &TableError{Reason: fmt.Sprintf("shard %s has rows of table %s that a copy from shard %s would replace "+
		"(%s): write what you need of them to shard %[3]s, and delete them on shard %[1]s",
		r.to.name, t.Name, r.home.name, rows)}
}

// CheckReferences changes nothing. Its error wraps a *TableError unless every shard can have a copy of the tables.
// Each note warns of something that will fail later, and has the cure.
func (m *Mover) CheckReferences(ctx context.Context, tables []string) (notes []string, err error) {
	r := m.deps.Ring()
	var onePhase []string
	err = m.deps.withSession(ctx, r.Home, func(home shardSession) error {
		if _, err := home.fitReferences(ctx, tables); err != nil || len(r.Shards) == 1 {
			return err
		}
		for _, name := range r.Shards {
			err := m.deps.withSession(ctx, name, func(to shardSession) error {
				var none bool
				err := to.conn.QueryRow(ctx, `select current_setting('max_prepared_transactions') = '0'`).Scan(&none)
				if none {
					onePhase = append(onePhase, name)
				}
				if err != nil || name == r.Home {
					return onShardError(name, err)
				}
				_, err = replica{home, to}.check(ctx, tables)
				return err
			})
			if err != nil {
				return err
			}
		}
		return nil
	})
	if len(onePhase) > 0 {
		notes = append(notes, fmt.Sprintf("max_prepared_transactions is 0 on shard %s, and writes of reference tables "+
			"fail without it: set it to max_connections, and restart PostgreSQL", strings.Join(onePhase, ", ")))
	}
	return notes, err
}

// TableLink is a foreign key between two tables, each as schema.name, unquoted. Partitions count as their root.
type TableLink struct{ Name, From, To string }

var tableLinksSQL = `select k.conname::text, ` + rootNameSQL("k.conrelid") + `, ` + rootNameSQL("k.confrelid") + `
from pg_catalog.pg_constraint k where k.contype = 'f' and k.conparentid = 0 order by 1`

// Links lists the foreign keys of the home shard.
func (m *Mover) Links(ctx context.Context) (links []TableLink, err error) {
	err = onShard(ctx, m.deps.Ring().Home, m.deps, func(ctx context.Context, conn *pgx.Conn) error {
		rows, _ := conn.Query(ctx, tableLinksSQL) // CollectRows has the error
		links, err = pgx.CollectRows(rows, pgx.RowToStructByPos[TableLink])
		return err
	})
	return links, err
}

// HasReferenceTriggers reports whether a table has them on the home shard, as a renamed reference table does.
func (m *Mover) HasReferenceTriggers(ctx context.Context, table string) (has bool, err error) {
	err = m.deps.withSession(ctx, m.deps.Ring().Home, func(home shardSession) error {
		states, err := home.copyStates(ctx, []string{table})
		has = err == nil && (states[0].Attached || len(states[0].Listed) > 0)
		return err
	})
	return has, err
}
