package sql

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// psql runs a script, which goes on after errors, and returns its results and then its errors.
func (c *cluster) psql(dsn, script string) string {
	c.Helper()
	o := rig.Command{Input: script}.Run(c, c.postgresTool("psql"), "--no-psqlrc", dsn)
	return o.Succeeds().Stdout + o.Stderr
}

// load runs a file of SQL, and fails at its first error.
func (c *cluster) load(dsn, file string) {
	c.Helper()
	rig.Command{}.Run(c, c.postgresTool("psql"), "--no-psqlrc", "--set", "ON_ERROR_STOP=1", "--file", file,
		dsn).Succeeds()
}

// dump returns what pg_dump prints, without the key that it draws at random.
func (c *cluster) dump(dsn string, args ...string) string {
	c.Helper()
	printed := rig.Command{}.Run(c,
		append([]string{c.postgresTool("pg_dump"), "--dbname", dsn}, args...)...).Succeeds().Stdout
	return regexp.MustCompile(`(?m)^\\(un)?restrict .*$`).ReplaceAllString(printed, "")
}

// sameLines fails at the first line in which two long texts differ.
func sameLines(t *testing.T, what, got, want string) {
	t.Helper()
	gotLines, wantLines := strings.Split(got+"\n(end)", "\n"), strings.Split(want+"\n(end)", "\n")
	for i := range min(len(gotLines), len(wantLines)) {
		before := strings.Join(wantLines[max(0, i-3):i], "\n")
		rig.Must(t, differ(fmt.Sprintf("%s, line %d, after\n%s", what, i+1, before), gotLines[i], wantLines[i]))
	}
}

const psqlScript = `
\d shop.customer
\d+ shop.purchase
\d shop.total
\d users
\dt shop.*
\df shop.*
\dT+ shop.*
\dp shop.*
\sf shop.twice
\du
\encoding LATIN1
select length(name), octet_length(name) from shop.customer order by id;
\encoding UTF8
select id, name from shop.customer where id = 1 \gdesc
select 1 as a \; select 2 as b;
select 1 \; select nothing from shop.customer;
\errverbose
\set FETCH_COUNT 2
select id from shop.purchase order by id limit 5;
\unset FETCH_COUNT
\set ON_ERROR_ROLLBACK on
begin;
\copy shop.purchase (id, customer, made) from stdin csv
9001,1,2024-01-01
9002,2,2024-01-02
\.
\copy shop.purchase (id, customer, made) from stdin csv
9003,1,never
\.
\copy (select id, made from shop.purchase where id > 9000 order by id) to stdout csv header
commit;
delete from shop.purchase where id > 9000;
commit;
`

// The cluster is the test's own, because a dump of a whole database shows the tables of all other tests.
func TestPsqlAndPgDump(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := start(t, plan{})
	direct := c.direct(0, "app")
	c.load(c.endpoint(), "testdata/shop.sql")
	connect(t, c.endpoint()).exec("insert into users values (1, 'Ada'), (2, 'Grace')")

	sameLines(t, "psql", c.psql(c.endpoint(), psqlScript), c.psql(direct, psqlScript))

	const changing = "--exclude-table-data=ringside.*"
	sameLines(t, "the dump of the database", c.dump(c.endpoint(), changing), c.dump(direct, changing))

	want := c.dump(direct, "--schema=shop")
	if !strings.Contains(want, "COPY shop.purchase_new") {
		t.Fatalf("the dump has no rows:\n%s", want)
	}
	plain, archive := filepath.Join(t.TempDir(), "plain.sql"), filepath.Join(t.TempDir(), "archive")
	c.dump(c.endpoint(), "--schema=shop", "--no-sync", "--file", plain)
	c.dump(c.endpoint(), "--schema=shop", "--no-sync", "--file", archive, "--format=directory", "--jobs=2")
	restore := func(args ...string) func() {
		command := append([]string{c.postgresTool("pg_restore"), "--exit-on-error", "--dbname", c.endpoint()}, args...)
		return func() { rig.Command{}.Run(t, append(command, archive)...).Succeeds() }
	}
	for name, restore := range map[string]func(){
		"psql":                            func() { c.load(c.endpoint(), plain) },
		"pg_restore --jobs":               restore("--jobs=2"),
		"pg_restore --single-transaction": restore("--single-transaction"),
	} {
		connect(t, c.endpoint()).exec("drop schema shop cascade")
		restore()
		sameLines(t, "the dump after a restore by "+name, c.dump(direct, "--schema=shop"), want)
	}
}

func TestPgbench(t *testing.T) {
	c := oneShard(t)
	pgbench := func(args ...string) string {
		return rig.Command{}.Run(t,
			append(append([]string{c.postgresTool("pgbench")}, args...), c.endpoint())...).Succeeds().Stdout
	}
	pgbench("--initialize")
	pipeline := filepath.Join(t.TempDir(), "pipeline.sql")
	rig.Must(t, os.WriteFile(pipeline, []byte(`\set aid random(1, 100000)
\startpipeline
update pgbench_accounts set abalance = abalance + 1 where aid = :aid;
select abalance from pgbench_accounts where aid = :aid;
update pgbench_accounts set abalance = abalance - 1 where aid = :aid;
\endpipeline
`), 0o600))
	for _, args := range [][]string{
		{"--protocol=simple"},
		{"--protocol=extended", "--no-vacuum"},
		{"--protocol=prepared", "--no-vacuum"},
		{"--protocol=prepared", "--no-vacuum", "--file", pipeline},
	} {
		if printed := pgbench(append(args, "--client=4", "--transactions=25")...); !strings.Contains(printed, "100/100") {
			t.Errorf("pgbench %q:\n%s", args, printed)
		}
	}
	connect(t, c.direct(0, "app")).want("300|t|t", `select count(*),
		sum(delta) = (select sum(abalance) from pgbench_accounts),
		sum(delta) = (select sum(bbalance) from pgbench_branches) from pgbench_history`)
}
