package mover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"ringside/internal/check"
	"ringside/internal/each"
	"ringside/internal/pgcatalog/fetch"
	"ringside/internal/wait"
	"ringside/ring"
)

// shardFacts is what one shard says before a move.
type shardFacts struct {
	description
	found    []check.Finding
	required []requirement
	owned    int    // vnodes
	busy     int    // of the vnodes asked about, those that are in another move
	taken    int    // of them, those that the shard owns
	rows     string // a table that holds rows of them
	// held and heldBytes are what the shard has of the shard key asked about; owns whether it is its own.
	held, heldBytes int64
	owns            bool
	old             string // an old transaction
	last            int64  // the greatest id of a part that it remembers
	version         int
	size            int64 // of the database, in bytes
	ringside        bool  // the role may change what belongs to ringside
}

func (m *Mover) facts(
	ctx context.Context, name string, placements []Placement, leaving, coming []uint16, key string,
) (f shardFacts, err error) {
	err = onShard(ctx, name, m.deps, func(ctx context.Context, conn *pgx.Conn) error {
		f, err = look(ctx, conn, name, leaving, coming)
		if err != nil || f.version < schemaVersion {
			return err
		}
		if f.required, err = resolve(ctx, conn, placements); err == nil && key != "" {
			err = f.lookAtKey(ctx, conn, key)
		}
		return err
	})
	return f, err
}

func look(ctx context.Context, conn *pgx.Conn, name string, leaving, coming []uint16) (f shardFacts, err error) {
	var holds string
	err = conn.QueryRow(ctx, `select v.shard, (select coalesce(max(version), 0) from ringside.schema_version) from ringside.view v`).
		Scan(&holds, &f.version)
	switch {
	case code(err) == "42P01", code(err) == "3F000", errors.Is(err, pgx.ErrNoRows):
		return f, errors.New("it has not been set up for ringside yet")
	case err != nil:
		return f, err
	case holds != name:
		return f, fmt.Errorf("its dsn leads to the database of shard %s", holds)
	case f.version < schemaVersion:
		return f, nil
	}
	if err = requireFunctions(ctx, conn); err != nil {
		return f, err
	}
	if f.size, err = databaseSize(ctx, conn); err != nil {
		return f, err
	}
	if f.description, err = describeShard(ctx, conn, name, withRules); err != nil {
		return f, err
	}
	if err = readSizes(ctx, conn, f.tables); err != nil {
		return f, err
	}
	if err = conn.QueryRow(ctx, `select coalesce(max(id), 0) from ringside.part`).Scan(&f.last); err != nil {
		return f, err
	}
	err = conn.QueryRow(ctx, `select count(*) filter (where o.state = 'owned'), count(*) filter (where o.move_id is not null and (o.vnode = any($1) or o.vnode = any($2))),
	count(*) filter (where o.state = 'owned' and o.vnode = any($2)),
	coalesce((select format('%s, for %s', w.who, date_trunc('second', now() - w.since)) from (`+openSQL+`) w
		where w.since < now() - $3 * interval '1 second' order by w.since limit 1), ''),
	pg_has_role(c.relowner, 'usage')
from ringside.ownership o, pg_class c where c.oid = 'ringside.part'::regclass group by c.relowner`, numbersOf(leaving), numbersOf(coming), int(oldTransaction.Seconds())).
		Scan(&f.owned, &f.busy, &f.taken, &f.old, &f.ringside)
	if errors.Is(err, pgx.ErrNoRows) { // it never had a vnode
		err = conn.QueryRow(ctx, `select pg_has_role(c.relowner, 'usage') from pg_class c where c.oid = 'ringside.part'::regclass`).Scan(&f.ringside)
	}
	if err == nil && len(coming) > 0 {
		f.rows, err = holding(ctx, conn, f.tables, coming)
	}
	return f, err
}

// readSizes sets the Bytes of tables.
func readSizes(ctx context.Context, conn *pgx.Conn, tables []table) error {
	oids := each.Map(tables, func(t table) int64 { return t.OID })
	var sizes []int64
	err := conn.QueryRow(ctx, `select array(
	select (select coalesce(sum(pg_catalog.pg_total_relation_size(p.rel)), 0)::bigint
		from ringside.table_tree(t.oid::oid) p (rel))
	from unnest($1::bigint[]) with ordinality t (oid, place) order by t.place)`,
		oids).Scan(&sizes)
	for i, bytes := range sizes {
		tables[i].Bytes = bytes
	}
	return err
}

// askEach runs a query for each table whose rows can be found by their vnode. It returns those tables, and the answers.
func askEach(
	ctx context.Context, conn *pgx.Conn, tables []table, query func(*table) string,
) ([]table, []string, error) {
	tables = slices.DeleteFunc(slices.Clone(tables), func(t table) bool { return !t.searchable() })
	queries := make([]string, len(tables))
	for i := range tables {
		queries[i] = query(&tables[i])
	}
	answers, err := fetch.Each(ctx, conn, queries)
	return tables, answers, err
}

// scanEach runs a query for each of some tables that have no index, and may use inScope. It sorts them, the smallest
// first, because they share a time limit. An answer is empty if that was not enough.
func scanEach(
	ctx context.Context, conn *pgx.Conn, tables []table, vnodes []uint16, query func(*table) string,
) ([]string, error) {
	slices.SortStableFunc(tables, func(a, b table) int { return cmp.Compare(a.Bytes, b.Bytes) })
	queries := make([]string, len(tables))
	for i := range tables {
		queries[i] = query(&tables[i])
	}
	return route{from: conn, scope: &scope{vnodes: vnodes}}.search(ctx, queries, sharedLimit(ctx))
}

// holding returns a table that holds rows of vnodes, but for those of keys that overrides place; empty: none does. It
// looks for a few vnodes at a time, and rests in between: for all at once the planner alone would take a processor for
// a tenth of a second.
func holding(ctx context.Context, conn *pgx.Conn, tables []table, vnodes []uint16) (name string, err error) {
	tables, answers, err := askEach(ctx, conn, tables, func(t *table) string { return probeSQL("true", t.Name, "true") })
	if err != nil {
		return "", err
	}
	var filled, scanned []table
	for i, answer := range answers {
		switch {
		case answer == "":
		case tables[i].scanned():
			scanned = append(scanned, tables[i])
		default:
			filled = append(filled, tables[i])
		}
	}
	// The move looks again once it has its indexes (selection.empty).
	answers, err = scanEach(ctx, conn, scanned, vnodes, func(t *table) string {
		return probeSQL("true", t.Name, fmt.Sprintf(
			`%s and (%s::text collate "C") not in (select shard_key from ringside.override)`, inScope(t.vnode()), t.ShardBy))
	})
	if i := slices.Index(answers, "true"); i >= 0 {
		return scanned[i].Name, nil
	}
	if err != nil || len(filled) == 0 {
		return "", err
	}
	for some := range slices.Chunk(slices.Sorted(slices.Values(vnodes)), vnodesAtOnce) {
		begun := time.Now()
		_, answers, err := askEach(ctx, conn, filled, func(t *table) string {
			return probeSQL("true", t.Name, fmt.Sprintf(`%s and (%s::text collate "C") not in (
	select shard_key from ringside.override where vnode between %d and %d)`,
				t.within(some), t.ShardBy, some[0], some[len(some)-1]))
		})
		if i := slices.Index(answers, "true"); i >= 0 {
			return filled[i].Name, nil
		}
		if err == nil {
			err = wait.Sleep(ctx, time.Since(begun))
		}
		if err != nil {
			return "", err
		}
	}
	return "", nil
}

// mayEqual is a condition that the rows of a shard key meet, and that an index of the application can serve. Pure.
func (t *table) mayEqual(key string) string {
	switch t.def.Column(t.ShardColumn).Base {
	case pgtype.Int2OID, pgtype.Int4OID, pgtype.Int8OID:
		if n, err := strconv.ParseInt(key, 10, 64); err == nil {
			return fmt.Sprintf("%s = %d", t.ShardBy, n)
		}
	case pgtype.UUIDOID:
		var id pgtype.UUID
		if id.Scan(key) == nil {
			return t.ShardBy + " = " + quoteText(id.String())
		}
	default:
		return t.ShardBy + "::text = " + quoteText(key)
	}
	return "false"
}

// lookAtKey looks at one shard key instead of at its vnode.
func (f *shardFacts) lookAtKey(ctx context.Context, conn *pgx.Conn, key string) error {
	vnode := ring.NewHasher().Vnode([]byte(key))
	f.rows, f.taken = "", 0
	s := scope{key: key}
	indexed := slices.DeleteFunc(slices.Clone(f.tables), func(t table) bool { return t.scanned() })
	tables, counts, err := askEach(ctx, conn, indexed, func(t *table) string {
		return fmt.Sprintf(`select count(*) from %s where %s = %d%s`, t.Name, t.vnode(), vnode, s.also(t))
	})
	if err != nil {
		return err
	}
	scanned := slices.DeleteFunc(slices.Clone(f.tables), func(t table) bool { return !t.scanned() || !t.searchable() })
	more, err := scanEach(ctx, conn, scanned, nil, func(t *table) string {
		return fmt.Sprintf(`select count(*) from %s where %s%s`, t.Name, t.mayEqual(key), s.also(t))
	})
	if err != nil {
		return err
	}
	counts = append(counts, more...)
	for i, t := range append(tables, scanned...) {
		n, err := strconv.ParseInt(cmp.Or(counts[i], "0"), 10, 64)
		if err != nil {
			return err
		}
		if f.held += n; n > 0 {
			f.heldBytes += t.Bytes / max(t.Rows, n) * n
			f.rows = t.Name
		}
	}
	return conn.QueryRow(ctx, `select coalesce((select state from ringside.override where shard_key = $1), (select state from ringside.owner where vnode = $2)) is not distinct from 'owned'`,
		key, int32(vnode)).Scan(&f.owns)
}
