package mover

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"ringside/internal/check"
	"ringside/internal/pgcatalog"
	"ringside/internal/pgcatalog/fetch"
	"ringside/shard"
)

// This file reads what shards say of reference tables, and decides whether a shard can have a copy of them.

// reference is a table that is, or is to be, a reference table, as one shard describes it.
type reference struct {
	table
	Joined bool // there is a foreign key from it or to it
	// Copy says that the shard has noted its rows as a copy, so that none of them is the user's (R2).
	Copy bool
}

// shardSession is a session on a named shard. The errors of its methods name the shard.
type shardSession struct {
	name string
	home bool
	conn *pgx.Conn
}

// withSession runs do with a session on a shard.
func (d Deps) withSession(ctx context.Context, name string, do func(shardSession) error) error {
	conn, err := d.access().dialOwned(ctx, name)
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

// referenceSet is some reference tables as one shard describes them.
type referenceSet struct {
	check.Shard
	layout check.Layout
	tables []reference // in the order of the layout
}

// describeReferences describes tables. The error wraps a *TableError if one is missing.
func (s shardSession) describeReferences(ctx context.Context, tables []string) (set referenceSet, err error) {
	var copies []uint32
	err = s.conn.QueryRow(ctx, `select array(select tbl::oid from ringside.reference_copy where shard = $1)`, s.name).
		Scan(&copies)
	if err != nil {
		return set, s.catalogError(err)
	}
	db, err := fetch.Definitions(ctx, s.conn, fetch.Parts{Rules: true, Only: tables})
	if err != nil {
		return set, onShardError(s.name, err)
	}
	set.Shard = check.Shard{Name: s.name, Definitions: db}
	for _, name := range tables {
		def := db.Find(name)
		if def == nil {
			return set, onShardError(s.name, &TableError{Missing: true, Reason: fmt.Sprintf(
				"it has no table %s: create it as it is on the home shard (pg_dump --schema-only)", name)})
		}
		set.layout.Reference = append(set.layout.Reference, check.Reference{Table: name, Planned: true})
		set.tables = append(set.tables, reference{newTable(def), check.Joined(def), slices.Contains(copies, def.OID)})
	}
	return set, nil
}

// references is describeReferences for a caller that needs only the tables.
func (s shardSession) references(ctx context.Context, tables []string) ([]reference, error) {
	set, err := s.describeReferences(ctx, tables)
	return set.tables, err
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

// refusal returns a *TableError with the findings that meet a condition, or nil if none does.
func refusal(found []check.Finding, keep func(check.Finding) bool) error {
	if reasons := check.Texts(found, keep); len(reasons) > 0 {
		return &TableError{Reason: strings.Join(reasons, "; ")}
	}
	return nil
}

// fitReferences is describeReferences that refuses, with a *TableError, what cannot be a reference table. It leaves
// out the rules of foreign keys, which need the layout of the whole cluster.
func (s shardSession) fitReferences(ctx context.Context, tables []string) (referenceSet, error) {
	set, err := s.describeReferences(ctx, tables)
	if err != nil {
		return set, err
	}
	unfit := func(f check.Finding) bool { return f.Blocks() && f.Other == "" }
	return set, onShardError(s.name, refusal(check.Findings(set.Definitions, set.layout), unfit))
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
	if err := refusal(check.Differences(originals.Shard, copies.Shard, copies.layout), check.Finding.Blocks); err != nil {
		return nil, err
	}
	defs := make([]*pgcatalog.Table, len(tables))
	for i, t := range copies.tables {
		if !t.Copy {
			defs[i] = t.def
		}
	}
	samples, err := fetch.Samples(ctx, r.to.conn, defs, make([]string, len(defs)))
	if err != nil {
		return nil, onShardError(r.to.name, err)
	}
	for i, sample := range samples {
		if !sample.HasRows {
			continue
		}
		if err := r.checkRows(ctx, &copies.tables[i]); err != nil {
			return nil, err
		}
	}
	err = refusal(check.Copies(copies.Definitions, copies.layout), check.Finding.Blocks)
	return copies.tables, onShardError(r.to.name, err)
}

// checkRows refuses a table in which a copy would replace rows of the user's.
func (r replica) checkRows(ctx context.Context, t *reference) error {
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
	err = m.deps.withSession(ctx, r.Home, func(home shardSession) error {
		if _, err := home.fitReferences(ctx, tables); err != nil || len(r.Shards) == 1 {
			return err
		}
		for _, name := range r.Shards {
			err := m.deps.withSession(ctx, name, func(to shardSession) error {
				server, err := fetch.Server(ctx, to.conn, nil)
				if err != nil {
					return onShardError(name, err)
				}
				// Only the SQL port can write a reference table, so its requirements are worth a note without it too.
				for _, f := range check.Requirements(server, check.Intent{Shards: len(r.Shards), SQLPort: true, Reference: true}) {
					notes = append(notes, "shard "+name+": "+f.String())
				}
				if name != r.Home {
					_, err = replica{home, to}.check(ctx, tables)
				}
				return err
			})
			if err != nil {
				return err
			}
		}
		return nil
	})
	return notes, err
}

// TableLink is a foreign key between two tables, each as schema.name, unquoted. Partitions count as their root.
type TableLink struct{ Name, From, To string }

// Links lists the foreign keys of the home shard.
func (m *Mover) Links(ctx context.Context) (links []TableLink, err error) {
	err = onShard(ctx, m.deps.Ring().Home, m.deps, func(ctx context.Context, conn *pgx.Conn) error {
		db, err := fetch.Definitions(ctx, conn, fetch.Parts{})
		if err != nil {
			return err
		}
		for _, t := range db.Tables {
			for _, k := range t.ForeignKeys {
				links = append(links, TableLink{k.Name, t.Root().Plain(), k.To.Root().Plain()})
			}
		}
		return nil
	})
	slices.SortStableFunc(links, func(a, b TableLink) int { return strings.Compare(a.Name, b.Name) })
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
