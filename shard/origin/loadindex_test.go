package origin

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"ringside/internal/rig"
	"ringside/shard/keyspace"
)

// things is a table of that name, with a keyspace on it.
type things struct {
	create  string
	row     string // the values of row n
	pattern string
	key     string // the key of row n, as a format
}

var (
	intThings = things{`create table things (id int primary key, v text)`, `n, 'v'`, "t:{id:int}", "t:%d"}

	textThings = things{`create table things (id varchar(20) collate "C" primary key)`, `'k' || n`, "t:{id}", "t:k%d"}

	pairThings = things{`create table things (tenant text, id bigint, primary key (id, tenant))`,
		`'a', n`, "t:{tenant}:{id:int}", "t:a:%d"}
)

func (c things) with(create string) things {
	c.create = create
	return c
}

func (c things) fill(rows int) string {
	return fmt.Sprintf(`; insert into things select %s from generate_series(1, %d) n`, c.row, rows)
}

// partitions returns n hash partitions of the table things.
func partitions(n int) (sql string) {
	for i := range n {
		sql += fmt.Sprintf(`; create table things_%d partition of things
			for values with (modulus %d, remainder %[1]d)`, i, n)
	}
	return sql
}

// rowsReadSQL is how many rows of the tables things* the session has read since it last reported its statistics, which
// it does not do within a transaction.
const rowsReadSQL = `select sum(pg_stat_get_xact_tuples_fetched(oid)
	+ case relkind when 'r' then pg_stat_get_xact_tuples_returned(oid) else 0 end)::int
from pg_class where relname like 'things%'`

// rowsRead loads the rows 1 to n in one statement, and returns how many rows of the table the server has read for that,
// and how many it has found. mode is a plan_cache_mode.
func (c things) rowsRead(f *fixture, mode string, n int, keyed bool) (read, found int) {
	f.t.Helper()
	spec := keyspace.Spec{Name: "thing", Pattern: c.pattern, Table: "things"}
	if strings.Contains(c.pattern, "{tenant}") {
		spec.ShardBy = "tenant"
	}
	ks, keys := compile(f.t, spec), make([]keyspace.Key, n)
	for i := range keys {
		keys[i] = key(f.t, ks, fmt.Sprintf(c.key, i+1))
	}
	count := func() int {
		n, err := strconv.Atoi(f.text(`select (` + rowsReadSQL + `)::text`))
		rig.Must(f.t, err)
		return n
	}
	f.exec(`begin; set local plan_cache_mode = ` + mode)
	defer f.exec(`commit`)
	before := count()
	got, err := f.pools["s1"].query(f.t.Context(), f.sql, ks, keys, keyed)
	rig.Must(f.t, err)
	for _, row := range got.rows {
		if row.Found {
			found++
		}
	}
	return count() - before, found
}

// checkRowsRead checks each kind of load of a table with at least 100 rows. most is the bound for n keys.
func (c things) checkRowsRead(t *testing.T, f *fixture, most func(n int) int) {
	t.Helper()
	for _, mode := range []string{"force_generic_plan", "force_custom_plan"} {
		for _, n := range []int{1, 2, 100} {
			for _, keyed := range []bool{false, true} {
				if read, found := c.rowsRead(f, mode, n, keyed); found != n || read < n || read > most(n) {
					t.Errorf("%s, keyed %v: %d keys found %d rows and read %d, want at most %d",
						mode, keyed, n, found, read, most(n))
				}
			}
		}
	}
}

func oneEach(keys int) int { return keys }

// Guards P5 at the shard: a load reads one row for each key, whatever the planner knows of the table.
func TestALoadReadsOneRowForEachKey(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]things{
		"int":       intThings,
		"text":      textThings,
		"composite": pairThings,
		"uuid": {`create table things (id uuid primary key)`, `lpad(n::text, 32, '0')::uuid`,
			"t:{id:uuid}", "t:00000000-0000-0000-0000-%012d"},
		"domain": intThings.with(`create domain ident as int; create table things (id ident primary key, v text)`),
		"pattern index": textThings.with(`create table things (id text not null);
			create unique index on things (id text_pattern_ops)`),
		"hash partitions": pairThings.with(pairThings.create + ` partition by hash (id)` + partitions(8)),
		"range partitions": intThings.with(intThings.create + ` partition by range (id);
			create table things_low partition of things for values from (1) to (50);
			create table things_rest partition of things default`),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, Config{}, c.create)
			const analyze = `; analyze things`
			for _, state := range []string{c.fill(2500), c.fill(2500) + analyze, c.fill(100) + analyze} {
				f.exec(`truncate things` + state)
				c.checkRowsRead(t, f, oneEach)
			}
		})
	}
}

// A plan that was made for an empty table is kept until the next ANALYZE.
func TestALoadReadsOneRowForEachKeyAfterItsTableHasGrown(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{}, intThings.create+` with (autovacuum_enabled = off); analyze things`)
	for _, n := range []int{1, 2} {
		if read, found := intThings.rowsRead(f, "force_generic_plan", n, false); read != 0 || found != 0 {
			t.Fatalf("%d keys found %d rows of an empty table, and read %d", n, found, read)
		}
	}
	f.exec(intThings.fill(2500))
	intThings.checkRowsRead(t, f, oneEach)
}

func TestALoadWithoutAFittingIndexReadsItsTableOnce(t *testing.T) {
	t.Parallel()
	const rows = 2500
	for name, c := range map[string]things{
		"another collation": textThings.with(`create table things (id text collate "POSIX" not null);
			create unique index on things (id collate "C")`),
		"another comparison": textThings.with(`create table things (id varchar(20) not null);
			create unique index on things (id bpchar_ops)`),
		"a child": intThings.with(intThings.create + `; create table things_old () inherits (things);
			insert into things_old select -n from generate_series(1, 2000) n`),
		"an older schema": intThings.with(intThings.create + `; drop function ringside.plan_by_index`),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, Config{}, c.create+c.fill(rows)+`; analyze things`)
			all, err := strconv.Atoi(f.text(`select count(*)::text from things`))
			rig.Must(t, err)
			c.checkRowsRead(t, f, func(int) int { return all })
		})
	}
}

// The session goes on to run writes, and so the application's triggers.
func TestALoadLeavesThePlannersSettings(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{}, usersTable, `set jit = on`)
	ks := users(t)
	keys := []keyspace.Key{key(t, ks, "user:1"), key(t, ks, "user:2")}
	_, err := f.pools["s1"].query(t.Context(), f.sql, ks, keys, false)
	rig.Must(t, err)
	if got := f.text(`select current_setting('enable_seqscan') || ' ' || current_setting('jit')`); got != "on on" {
		t.Errorf("enable_seqscan and jit are %s", got)
	}
}
