package sql

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/rig"
)

const copySchema = `
create schema cp;
create table cp.items (note text, id bigint primary key, twice bigint generated always as (2 * id) stored,
	n int check (n >= 0));
create table cp.tickets (id serial primary key, title text, number bigint generated always as identity);
create table cp.events (tenant varchar(8), day int, primary key (tenant, day)) partition by range (day);
create table cp.early partition of cp.events for values from (0) to (10);
create table cp.late partition of cp.events for values from (10) to (20);
create function cp.has(bigint) returns boolean return exists (select from cp.items where id = $1);
create table cp.settings (name text primary key);
insert into cp.settings values ('at home')`

// A copyTest has a cluster of two shards, and a database with the same tables that is not sharded.
type copyTest struct {
	*cluster
	t     *testing.T
	plain string // its DSN
}

func TestCopyAcrossShards(t *testing.T) {
	t.Parallel()
	c := start(t, plan{
		shards: 2, schema: copySchema, settings: map[string]string{"max_prepared_transactions": "10"},
		sharded: map[string]string{"cp.items": "id", "cp.tickets": "id", "cp.events": "tenant"},
	})
	rig.Soak(t)
	connect(t, c.shards[0].AdminDSN()).exec("create database plain owner app")
	plain := dsn(fmt.Sprintf("127.0.0.1:%d", c.shards[0].Port()), "app", "plain")
	connect(t, plain).exec(copySchema)
	for _, part := range []struct {
		name string
		run  func(copyTest)
	}{
		{"formats", copyTest.formats}, {"errors", copyTest.errors}, {"the protocol", copyTest.protocol},
		{"ids", copyTest.ids}, {"a bulk load", copyTest.bulk}, {"a move", copyTest.move}, {"pg_dump", copyTest.pgDump},
	} {
		t.Run(part.name, func(t *testing.T) {
			ct := copyTest{c.handle(t), t, plain}
			for _, dsn := range []string{c.endpoint(), plain} {
				connect(t, dsn).exec("truncate cp.items, cp.tickets, cp.events")
			}
			part.run(ct)
		})
	}
}

// copyOutcome is the tag, or else the error's code and context.
func copyOutcome(tag pgconn.CommandTag, err error) string {
	if refusal, ok := errors.AsType[*pgconn.PgError](err); ok {
		return refusal.Code + " " + refusal.Where
	} else if err != nil {
		return err.Error()
	}
	return tag.String()
}

func (c *client) copyFrom(sql, data string) string {
	return copyOutcome(c.PgConn().CopyFrom(c.t.Context(), strings.NewReader(data), sql))
}

func (c *client) copyTo(sql string) (data, outcome string) {
	var b bytes.Buffer
	outcome = copyOutcome(c.PgConn().CopyTo(c.t.Context(), &b, sql))
	return b.String(), outcome
}

// copyLines returns a line for each number from first to last, which the format may use as %[1]d.
func copyLines(format string, first, last int) string {
	var b strings.Builder
	for i := first; i <= last; i++ {
		fmt.Fprintf(&b, format, i)
	}
	return b.String()
}

func sortedLines(text string) string {
	return strings.Join(slices.Sorted(strings.SplitSeq(text, "\n")), "\n")
}

// rowsOnShards returns the rows of a table as the shards have them, and fails unless each shard owns its own.
func (c copyTest) rowsOnShards(table, key string) string {
	c.Helper()
	var all []string
	for shard := range c.shards {
		direct := connect(c.t, c.direct(shard, "ringside"))
		direct.want("0", fmt.Sprintf(`select count(*) from %s t where not exists (select from ringside.ownership o
			where o.vnode = ringside.vnode(t.%s::text) and o.state = 'owned')`, table, key))
		if rows := direct.exec("table " + table); rows != "" {
			all = append(all, rows)
		}
		direct.close()
	}
	return sortedLines(strings.Join(all, "\n"))
}

// Guards P10: the shards end up with the rows of one server, and give them back as it does.
func (c copyTest) formats() {
	got, want := connect(c.t, c.endpoint()), connect(c.t, c.plain)
	binary, _ := want.copyTo(`copy (select n::int8, 'b' || n from generate_series(81, 99) n) to stdout binary`)
	for _, load := range [][2]string{
		{"cp.items from stdin", copyLines("a\\tb\\\\\t00%[1]d\t\\N\n", 1, 20) + "\\.\nignored"},
		{"cp.items (id, note) from stdin csv header", "id,note\r\n" + copyLines("\" +%[1]d\",\"x\n\"\"y\"\r\n", 21, 40)},
		{"cp.items (n, id) from stdin with delimiter '|' null ''", copyLines("|\\x20%[1]d\r", 41, 60)},
		{"cp.items (id, n) from stdin where mod(id, 2) = 0", "\\N\t1\n" + copyLines("%[1]d\t%[1]d\n", 61, 80)},
		{"cp.items (id, note) from stdin (format binary)", binary},
		{"cp.items (id, note) from stdin (encoding 'latin1')", copyLines("%[1]d\t\xe9\n", 101, 110)},
		{"cp.items from stdin", ""},
		{"cp.events from stdin", copyLines("é%[1]d\t%[1]d\n", 0, 19) + "12345678   \t1\n"},
		{"cp.late from stdin (format csv, force_not_null (tenant))", ",11\n" + copyLines("t%[1]d,12\n", 1, 9)},
	} {
		outcome := got.copyFrom("copy "+load[0], load[1])
		rig.Must(c.t, differ(load[0], outcome, want.copyFrom("copy "+load[0], load[1])))
		rig.Must(c.t, differ(load[0], outcome[:4], "COPY"))
	}
	for table, key := range map[string]string{"cp.items": "id", "cp.events": "tenant"} {
		sameLines(c.t, table, c.rowsOnShards(table, key), sortedLines(want.exec("table "+table)))
	}

	for _, sql := range []string{
		"cp.items to stdout", "cp.items (id, note) to stdout csv header force quote id", "cp.late to stdout",
		"cp.events to stdout", "cp.items (twice) to stdout", "cp.items (id, id) to stdout", "cp.items (no) to stdout",
		"cp.items to stdout (quote 'x')", "(select id, n from cp.items where id % 3 = 0) to stdout (header)",
	} {
		data, outcome := got.copyTo("copy " + sql)
		wantData, wantOutcome := want.copyTo("copy " + sql)
		sameLines(c.t, sql, outcome+sortedLines(data), wantOutcome+sortedLines(wantData))
	}
	gotWire, wantWire := dial(c.t, c.endpoint()), dial(c.t, c.plain)
	for _, sql := range []string{
		"copy (select id as key, note from cp.items order by id desc limit 30) to stdout csv header",
		"copy (select * from cp.items order by id limit 9) to stdout binary",
		"copy (select id from cp.items where id < 0) to stdout binary",
		"copy (select count(*), sum(id) from cp.items) to stdout (header)",
	} {
		rig.Must(c.t, differ(sql, gotWire.query(sql), wantWire.query(sql)))
	}
}

// A COPY that fails does so in the client's line, and leaves no row on any shard.
func (c copyTest) errors() {
	got, want := connect(c.t, c.endpoint()), connect(c.t, c.plain)
	good := copyLines("%[1]d\t1\n", 1, 30)
	for _, load := range [][2]string{
		{"(id, n) from stdin", good + "31\t-1\n" + copyLines("%[1]d\tx\n", 32, 40)},
		{"(id, n) from stdin", good + "\\N\t1\n"},
		{"(id, n) from stdin", good + "2.0\t1\n"},
		{"(id, n) from stdin", good + "030\t1\n"},
		{"(n, id) from stdin", "1\t1\n1\t2\n1\n"},
		{"(id, n) from stdin", good + "31\t1\r\n"},
		{"(id, note) from stdin csv", copyLines("%[1]d,\"a\nb\"\n", 1, 20) + "21,\"open"},
		{"(id, n) from stdin (header match)", "n\tid\n" + good},
		{"(id, n) from stdin binary", good},
		{"(id, twice) from stdin", ""},
		{"from stdin (no_such_option)", ""},
		{"(id, n) from stdin", copyLines("%[1]d\t1\n", 1, 4000) + "4001\tx\n" + copyLines("%[1]d\t1\n", 5000, 200_000)},
	} {
		sql := "copy cp.items " + load[0]
		rig.Must(c.t, differ(sql, got.copyFrom(sql, load[1]), want.copyFrom(sql, load[1])))
	}
	rig.Must(c.t, differ("no key", got.copyFrom("copy cp.items (n) from stdin", "1\n"), "0A000 "))
	rig.Must(c.t, differ("a filter that reads the table",
		got.copyFrom("copy cp.items (id, n) from stdin where not cp.has(id + 1)", good), "0A000 "))
	rig.Must(c.t, differ("a key in LATIN1",
		got.copyFrom("copy cp.events from stdin (encoding 'latin1')", "a\t1\n\xe9\t1\n"),
		"0A000 COPY events, line 2"))
	rig.Must(c.t, differ("the rows", c.rowsOnShards("cp.items", "id")+c.rowsOnShards("cp.events", "tenant"), ""))

	got.exec("begin; insert into cp.items (id) values (100); savepoint s")
	rig.Must(c.t, differ("in a block", got.copyFrom("copy cp.items (id, n) from stdin", good+"x\n")[:5], "22P02"))
	got.exec("rollback to s")
	rig.Must(c.t, differ("after it", got.copyFrom("copy cp.items (id, n) from stdin", good), "COPY 30"))
	got.want("31", "commit; select count(*) from cp.items")
}

// Sync and Flush are ignored during COPY, and data after it. However it ends, no session is left in it.
func (c copyTest) protocol() {
	const sql = "copy cp.items (id) from stdin"
	data := func(text string) *pgproto3.CopyData { return &pgproto3.CopyData{Data: []byte(text)} }
	type messages = []pgproto3.FrontendMessage
	simple, done, sync := &pgproto3.Query{String: sql}, &pgproto3.CopyDone{}, &pgproto3.Sync{}
	extended := messages{&pgproto3.Parse{Query: sql}, &pgproto3.Bind{}, &pgproto3.Describe{ObjectType: 'P'},
		&pgproto3.Execute{MaxRows: 1}, sync}
	many := data(copyLines("%[1]d\n", 100, 120))
	got, want := dial(c.t, c.endpoint()), dial(c.t, c.plain)
	for i, script := range []messages{
		{simple, data("1"), sync, data("1\n1"), &pgproto3.Flush{}, data("2\n\\"), data(".\n"), done},
		append(slices.Clip(extended), data("1\n2\n3\n4\n5"), done, sync),
		append(slices.Clip(extended), many, data("x\n"), data("6\n"), done, sync),
		{simple, many, &pgproto3.CopyFail{Message: "no"}, data("7\n"), done},
		append(slices.Clip(extended), many, &pgproto3.CopyFail{Message: "no"}, sync),
		{&pgproto3.Query{String: sql + "; select count(*) from cp.items; select 1/0"}, many, done},
	} {
		const count = "select count(*), sum(id) from cp.items"
		rig.Must(c.t, differ(fmt.Sprint("script ", i), got.ask(script...)+got.query(count),
			want.ask(script...)+want.query(count)))
	}

	for _, end := range []func(*wire){
		func(w *wire) {
			w.cancel()
			rig.Must(c.t, differ("cancel", w.until("Ready"), "Error(57014) Ready(I)"))
		},
		func(w *wire) {
			connect(c.t, c.shards[1].AdminDSN()).want("t", "select pg_terminate_backend(pid) from pg_stat_progress_copy")
			rig.Must(c.t, differ("a lost session", w.until("Ready"), "Error(08006) Ready(I)"))
		},
		(*wire).drop,
	} {
		w := dial(c.t, c.endpoint())
		w.send(simple, many)
		w.until("CopyInResponse")
		end(w)
		for shard := range c.shards {
			connect(c.t, c.direct(shard, "ringside")).await("0|0", `select (select count(*) from cp.items where id >= 100),
				(select count(*) from pg_locks where relation = 'cp.items'::regclass and mode = 'RowExclusiveLock'
					and database = (select oid from pg_database where datname = 'app'))`)
		}
	}
}

// Columns that are left to a sequence get numbers that are unique across the shards.
func (c copyTest) ids() {
	app := connect(c.t, c.endpoint())
	const sql = "copy cp.tickets (title) from stdin"
	titles := copyLines("t%[1]d\n", 1, 20)
	rig.Must(c.t, differ("text", app.copyFrom(sql+" (header match)", "title\n"+titles), "COPY 20"))
	n, err := app.CopyFrom(c.Context(), pgx.Identifier{"cp", "tickets"}, []string{"title"},
		pgx.CopyFromRows(slices.Repeat([][]any{{"binary"}}, 20)))
	rig.Must(c.t, differ("binary", fmt.Sprint(n, err), "20 <nil>"))
	app.exec("begin; truncate cp.items") // from here on the ids come from the transaction's own session
	rig.Must(c.t, differ("after DDL", app.copyFrom(sql+" csv header where title <> 't1'", "title\n"+titles), "COPY 19"))
	app.exec("commit")
	app.want("59|59|59", "select count(*), count(distinct id), count(distinct number) from cp.tickets")
	rig.Must(c.t, differ("rows", fmt.Sprint(strings.Count(c.rowsOnShards("cp.tickets", "id"), "\n")+1), "59"))
}

// Guards P4: the guard skips a large load, and yet no row is committed on a shard that does not own it.
func (c copyTest) bulk() {
	app := connect(c.t, c.endpoint())
	const sql = "copy cp.items (id, note) from stdin csv header"
	data := "id,note\n" + copyLines("%[1]d,"+strings.Repeat("x", 300)+"\n", 1, 5000)
	app.exec("begin")
	rig.Must(c.t, differ("the load", app.copyFrom(sql, data), "COPY 5000"))
	for shard := range c.shards {
		connect(c.t, c.direct(shard, "ringside")).want("1", "select count(*) from pg_locks where relation = 'ringside.load'::regclass")
	}
	app.want("5000|12502500", "commit; select count(*), sum(id) from cp.items")

	app.exec(`truncate cp.items;
create function cp.shift() returns trigger language plpgsql as 'begin new.id := -new.id; return new; end';
create trigger shift before insert on cp.items for each row execute function cp.shift()`)
	defer app.exec("drop function cp.shift cascade")
	if outcome := app.copyFrom(sql, data); !strings.HasPrefix(outcome, "40001") && !strings.HasPrefix(outcome, "0A000") {
		c.Errorf("a trigger has changed the keys, and the load ends with %s", outcome)
	}
	rig.Must(c.t, differ("the rows", c.rowsOnShards("cp.items", "id"), ""))
}

func (c copyTest) pgDump() {
	app, plain := connect(c.t, c.endpoint()), connect(c.t, c.plain)
	app.copyFrom("copy cp.items (id, note) from stdin", copyLines("%[1]d\ta\\n\\\\.\n", 1, 50))
	app.copyFrom("copy cp.events from stdin", copyLines("t%[1]d\t%[1]d\n", 0, 19))
	app.copyFrom("copy cp.tickets (title) from stdin", "a\nb\nc\nd\ne\n")
	const tables = "cp.items, cp.tickets, cp.events, cp.settings"
	all := func(c *client) (rows string) {
		for table := range strings.SplitSeq(tables, ", ") {
			rows += sortedLines(c.exec("table "+table)) + "\n"
		}
		return rows
	}
	want := all(app)
	rig.Must(c.t, differ("lines", fmt.Sprint(strings.Count(want, "\n")), "126"))
	text, archive := filepath.Join(c.TempDir(), "text.sql"), filepath.Join(c.TempDir(), "archive")
	c.dump(c.endpoint(), "--schema=cp", "--data-only", "--no-sync", "--file", text)
	c.dump(c.endpoint(), "--schema=cp", "--format=custom", "--no-sync", "--file", archive)

	plain.exec("truncate " + tables)
	c.load(c.plain, text)
	sameLines(c.t, "restored into one server", all(plain), want)
	app.exec("truncate " + tables)
	c.load(c.endpoint(), text)
	sameLines(c.t, "restored by psql", all(app), want)
	app.exec("truncate " + tables)
	rig.Command{}.Run(c, c.postgresTool("pg_restore"), "--data-only", "--single-transaction", "--dbname",
		c.endpoint(), archive).
		Succeeds()
	sameLines(c.t, "restored by pg_restore", all(app), want)
	app.exec("drop table cp.events") // on any server --clean fails to drop the primary key of a partition
	// As the manual says: a sidecar adds the triggers of a new table, and may be faster than pg_restore.
	entries := rig.Command{}.Run(c, c.postgresTool("pg_restore"), "--list", archive).Succeeds().Stdout
	list := filepath.Join(c.TempDir(), "list")
	rig.Must(c.t, os.WriteFile(list,
		[]byte(regexp.MustCompile(`.*[ _]ringside[ _].*`).ReplaceAllString(entries, "")), 0o600))
	rig.Command{}.Run(c, c.postgresTool("pg_restore"), "--clean", "--if-exists", "--use-list", list,
		"--dbname", c.endpoint(), archive).Succeeds()
	sameLines(c.t, "restored with the definitions", all(app), want)
	connect(c.t, c.direct(0, "ringside")).want("50", "select count(*) from cp.items") // a dropped table is forgotten
	c.First().MustRun("table", "shard", "cp.items", "cp.tickets", "--by", "id", "--wait")
	sameLines(c.t, "sharded again", all(app), want)
	sameLines(c.t, "on the shards", c.rowsOnShards("cp.items", "id"), sortedLines(plain.exec("table cp.items")))
	rig.Must(c.t, differ("a new id", app.copyFrom("copy cp.tickets (title) from stdin", "f\n"), "COPY 1"))
}

// Guards P4: while vnodes move, every load that succeeds is there, no other is, and COPY TO has each row once.
func (c copyTest) move() {
	app, loaded := connect(c.t, c.endpoint()), 0
	load := func(rows int) {
		outcome := app.copyFrom("copy cp.items (id) from stdin", copyLines("%[1]d\n", loaded+1, loaded+rows))
		if !strings.HasPrefix(outcome, "40001") {
			rig.Must(c.t, differ("a load", outcome, fmt.Sprint("COPY ", rows)))
			loaded += rows
		}
	}
	load(3000)
	c.keepFromResting() // the move would wait for a load that has the fence
	early := connect(c.t, c.endpoint())
	early.exec("begin")
	rig.Must(c.t, differ("a load before the move",
		early.copyFrom("copy cp.items (id) from stdin", copyLines("-%[1]d\n", 1, 3000)),
		"COPY 3000"))

	c.First().MustRun("move", "start", "--vnodes", "0-8191", "--to", "s2")
	source := connect(c.t, c.direct(0, "ringside"))
	for moving := true; moving; {
		moving = source.exec(`select exists (select from ringside.owner where vnode < 8192 and state = 'owned')`) == "t"
		load(20)
		data, outcome := app.copyTo("copy cp.items (id) to stdout")
		sameLines(c.t, outcome, sortedLines(data), sortedLines(copyLines("%[1]d\n", 1, loaded)))
		source.exec("select pg_sleep(0.2)") // leaves the processors to the move
	}
	early.wantError("40001", "commit")
	source.await("t", "select ringside.at_rest()")
	rig.Must(c.t, differ("rows", fmt.Sprint(strings.Count(c.rowsOnShards("cp.items", "id"), "\n")+1),
		fmt.Sprint(loaded)))
}
