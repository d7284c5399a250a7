package sql

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgtype"

	"ringside/internal/rig"
)

// Guards the promise of docs/reference/caching.md: an answer from the cache has PostgreSQL's bytes, and is never stale.
func TestCachedReads(t *testing.T) {
	t.Parallel()
	c := startCached(t) // the parts count its answers from the cache, so they run one after another
	for _, part := range []struct {
		name string
		run  func(*testing.T, *cluster)
	}{
		{"values", cachedValues}, {"statements", cachedStatements}, {"keys", cachedKeys}, {"messages", cachedMessages},
		{"random messages", cachedRandom}, {"sessions", cachedSessions}, {"rights", cachedRights},
		{"migrations", cachedMigrations}, {"freshness", cachedFreshness}, {"explain", cachedExplain},
		{"failing reads", cachedFailures}, {"counts", cachedCounts},
	} {
		t.Run(part.name, func(t *testing.T) { part.run(t, c.handle(t)) })
	}
}

// kindsRow makes a row of kinds on the second shard, whose table has another OID than the home shard's.
func kindsRow(c *cluster, from int64) (id string) {
	id = strconv.FormatInt(c.keysOn(1, from, 1)[0], 10)
	connect(c, c.endpoint()).exec(`insert into kinds (id, t, d, ts, tz)
values (` + id + `, 'Ada', '2024-02-29', '2024-02-29 10:00', '2024-02-29 10:00+01') on conflict do nothing`)
	return id
}

func cachedValues(t *testing.T, c *cluster) {
	const never, textOnly = "!", "~" // before a value: where it comes from the cache
	times := []string{
		"2024-02-29 23:59:59.999999", "2000-01-01", "1999-12-31 23:59:59.5", "0001-01-01 12:00",
		"9999-12-31 12:00:00.01", "1582-10-10 01:02:03+05:30", "infinity", "-infinity",
		never + "0044-03-15 BC", never + "10000-01-01",
	}
	values := map[string][]string{
		"small": {"0", "-32768", "32767"}, "big": {"-9223372036854775808", "9223372036854775807", "-1"},
		"t": {"", "null", "é😀\u2028", "\"\\/\b\f\n\r\t\x01\x7f", `\u0041`, strings.Repeat("long", 30_000)},
		"v": {" a ", "12"}, "c": {"", "ab", "ééééé"}, "b": {"t", "f"}, "dom": {"7"},
		"u": {"00000000-0000-0000-0000-000000000000", "A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11"},
		"n": {
			"0", "0.000", "-0.5", "10000", "9999.99990", "0.00001", "1e40", "1e-40", "100000000.00000001",
			textOnly + "NaN", textOnly + "Infinity", textOnly + "-Infinity",
		},
		"scaled": {"1", "0", "-12345678.12345"}, "d": times, "ts": times, "tz": times,
	}
	random := rand.New(rand.NewPCG(1, 2))
	for range 20 {
		values["n"] = append(values["n"], fmt.Sprintf("%de%d", random.Int64N(2e12)-1e12, random.IntN(40)-25))
	}
	writer, w := connect(t, c.endpoint()), newTwins(c, c.First(), 1, "app", "set timezone = 'UTC'")
	ids := c.keysOn(1, 1000, 100)
	for column, texts := range values {
		for _, text := range texts {
			id := ids[0]
			ids = ids[1:]
			writer.exec(fmt.Sprintf("insert into kinds (id, %s) values (%d, $v$%s$v$)",
				column, id, strings.TrimLeft(text, never+textOnly)))
			inText, inBinary := w.cached, w.cached
			uncached := func(m ...pgproto3.FrontendMessage) { w.uncached(m...) }
			if strings.HasPrefix(text, never) {
				inText, inBinary = uncached, uncached
			} else if strings.HasPrefix(text, textOnly) {
				inBinary = uncached
			}
			sql := fmt.Sprint("select * from kinds where id = ", id) // the other columns are NULL
			inText(msgQuery(sql))
			inBinary(msgsBinary(sql)...)
		}
	}
}

func cachedStatements(t *testing.T, c *cluster) {
	id, w := kindsRow(c, 10_000), newTwins(c, c.First(), 1, "app")
	fill := strings.NewReplacer("{id}", id, "{absent}", fmt.Sprint(c.keysOn(1, 11_000, 1)[0])).Replace
	for _, sql := range []string{
		`select t from kinds where id = {id};`, `select t from kinds where id = {absent}`,
		`SELECT "kinds"."t", "kinds"."id" FROM "kinds" WHERE "kinds"."id" = {id} LIMIT 21`,
		`SELECT "public"."kinds"."t" FROM "public"."kinds"
WHERE ("public"."kinds"."id" = {id} AND 1=1) LIMIT 1 OFFSET 0`,
		`select k.t as "Name", k.t, id x from kinds k where {id} = k.id and true
order by k.id desc fetch first 2 rows only`,
		`/* é */ select t from kinds where id in ({id}) limit all -- why`,
		`select t from kinds where id = '{id}'`, `select t from kinds where id = cast('{id}' as bigint)`,
	} {
		w.cached(msgQuery(fill(sql)))
	}
	for _, sql := range []string{
		`select t from kinds where id = {id} limit 0`, `select t from kinds where id = {id} limit -1`,
		`select t from kinds where id = {id} offset 1`, `select t from kinds where id = {id} and 1=2`,
		`select t from kinds where id = {id} and false`, `select t from kinds where id = {id} and t = 'Bob'`,
		`select t from kinds where id = {id} for update`, `select upper(t) from kinds where id = {id}`,
		`select ctid from kinds where id = {id}`, `select k.to_json from kinds k where id = {id}`,
		`select nothing from kinds where id = {id}`, `select kinds.t from kinds k where id = {id}`,
		`select t from only kinds where id = {id}`, `select t from kinds where id = {id} order by t`,
		`select t from kinds where id = '0{id}'`, `select t from kinds where id = {id}.0`,
		`select t from kinds where id = '{id}'::text`, `select t from kinds where id = $1`,
		`select t from kinds where id = {id} /* open`, `select t from kinds where id = '{id}`,
		"select t from kinds where id = {id} /* \xff */", `select t from kinds where id = {id}; select 1`,
		`select t as ` + strings.Repeat("n", 70) + ` from kinds where id = {id}`,
		`select t from kinds /* ringside: shard=s2 */ where id = {id}`,
		`select t from kinds_view /* ringside: shard=s2 */ where id = {id}`,
		fmt.Sprint(`select name from users where id = `, id),
	} {
		w.uncached(msgQuery(fill(sql)))
	}
}

func cachedKeys(t *testing.T, c *cluster) {
	const uuid, pair = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11", "select item from pairs where tenant = %s and id = %s"
	const rawUUID = "\xa0\xee\xbc\x99\x9c\x0b\x4e\xf8\xbb\x6d\x6b\xb9\xbd\x38\x0a\x11"
	tenant := fmt.Sprint(c.keysOn(1, 1, 1)[0])
	connect(t, c.endpoint()).exec(fmt.Sprintf(`insert into pairs values ('%s', '%s', 'found', 'null', 0.1);
insert into words values ('it''s', 1), ('é', 2), ('', 3), ('a\b', 4); insert into parted values (1, 'low');
insert into changing values (-5, 5, 'negative')`, tenant, uuid))
	w, quoted := newTwins(c, c.First(), 1, "app"), "'"+tenant+"'"
	for _, id := range []string{"'" + uuid + "'", "'A0EEBC999C0B4EF8BB6D6BB9BD380A11'::uuid"} {
		w.cached(msgQuery(fmt.Sprintf(pair, quoted+"::varchar", id)))
	}
	w.cached(msgsBound(fmt.Sprintf(pair, "$2", "$1"), nil, binaryBind(rawUUID, tenant))...)
	w.uncached(msgQuery(fmt.Sprintf(pair, tenant, "'"+uuid+"'")))
	w.uncached(msgQuery(fmt.Sprintf(pair, quoted, "'{"+uuid+"}'")))
	asText := []uint32{0, pgtype.VarcharOID}
	w.uncached(msgsBound(fmt.Sprintf(pair, "$1", "$2"), asText, msgBind("", "", tenant, uuid))...)
	for _, column := range []string{"doc", "f", "*"} {
		w.uncached(msgQuery(strings.Replace(fmt.Sprintf(pair, quoted, "'"+uuid+"'"), "item", column, 1)))
	}

	w = newTwins(c, c.First(), 0, "app")
	for _, word := range []string{`'it''s'`, `'é'`, `'a\b'`, `'É'`, `'é '`} {
		w.cached(msgQuery("select * from words where word = " + word))
	}
	for _, word := range []string{`''`, `E'a\\b'`, "'it'\n'''s'", `'é '::char(3)`, `'éé'::varchar(1)`, `null`} {
		w.uncached(msgQuery("select * from words where word = " + word))
	}
	for _, word := range []string{"\xff", "a\x00"} {
		w.uncached(msgsBound("select * from words where word = $1", nil, msgBind("", "", word))...)
	}
	w.uncached(msgsBound("select * from words where word = $1", []uint32{pgtype.BPCharOID}, msgBind("", "", "é "))...)
	w.cached(msgQuery("select * from parted where id = 1"))
	w.uncached(msgQuery("select * from parted_low where id = 1"))

	const byID = "select b from changing where id = "
	for _, id := range []string{"-5", "- (5)", "99999999999"} {
		w.cached(msgQuery(byID + id))
	}
	for _, id := range []string{"-0", "'99999999999'", "99999::int2", "9223372036854775808", "18446744073709551611"} {
		w.uncached(msgQuery(byID + id))
	}
	for oid, value := range map[uint32]string{
		0: "\xff\xff\xff\xfb", pgtype.Int2OID: "\xff\xfb", pgtype.Int8OID: "\xff\xff\xff\xff\xff\xff\xff\xfb",
	} {
		w.cached(msgsBound(byID+"$1", []uint32{oid}, binaryBind(value))...)
		w.cached(msgsBound(byID+"$1", []uint32{oid}, msgBind("", "", "-5"))...)
	}
	w.uncached(msgsBound(byID+"$1", nil, binaryBind("\xff\xfb"))...)
	w.uncached(msgsBound(byID+"$1", nil, msgBind("", "", "99999999999"))...)
	w.uncached(msgsBound(byID+"$1", nil, &pgproto3.Bind{Parameters: [][]byte{nil}})...)
	w.uncached(msgsBound(byID+"$1", []uint32{pgtype.Float4OID}, binaryBind("\xff\xff\xff\xfb"))...)
	w.uncached(msgsBound(byID+"$1", []uint32{0, pgtype.Int4OID}, msgBind("", "", "-5", "nonsense"))...)
}

func cachedMessages(t *testing.T, c *cluster) {
	const sql = "select id, t from kinds where id = $1 limit $2"
	id, w := kindsRow(c, 12_000), newTwins(c, c.First(), 1, "app")
	absent := fmt.Sprint(c.keysOn(1, 13_000, 1)[0])
	w.uncached(msgParse("named", sql), msgSync)
	for _, key := range []string{id, absent} {
		for limit := range uint32(3) {
			w.cached(msgBind("", "named", key, "1"), msgExecute("", limit), msgSync)
		}
	}
	for _, formats := range [][]int16{{0}, {1}, {1, 0}, {0, 1, 1}, {2}} {
		bind := msgBind("", "", id, "1")
		if bind.ResultFormatCodes = formats; len(formats) < 3 && formats[0] < 2 {
			w.cached(msgsBound(sql, nil, bind)...)
		} else {
			w.uncached(msgsBound(sql, nil, bind)...)
		}
	}
	w.cached(msgsBound(sql, nil, msgBind("", "", id, "1"))...)
	run, execute := msgBind("", "", id, "1"), msgExecute("", 0)
	w.cached(run, execute, msgSync) // the unnamed statement lasts, although no shard has parsed it for this client
	w.uncached(run, execute, execute, msgSync)
	w.uncached(run, msgExecute("other", 0), msgSync)
	w.uncached(msgBind("p", "", id, "1"), msgExecute("p", 0), msgSync)
	w.uncached(msgBind("", "", id), execute, msgSync)
	w.uncached(msgBind("", "", id, "0"), execute, msgSync)
	w.uncached(execute, msgSync)

	// A statement sees what its pipeline has written before it. The last one undoes that.
	write := "update kinds set t = t || '!' where id = " + id
	row := " from kinds where id = " + id
	pipeline := append(msgsOnce(write, "select t"+row, "select 1 / (id - id)"+row), msgSync)
	if answer := w.uncached(pipeline...); !strings.Contains(answer, "Ada!") {
		t.Errorf("the pipeline has missed its own write: %s", answer)
	}
}

// cachedRandom mixes answers from the cache with others. It changes no row, since the twin would do so unseen.
func cachedRandom(t *testing.T, c *cluster) {
	const read = "select open from secrets where id = 1"
	texts := []string{
		read, read, read, read, "select * from public.secrets where id = 1", "select id from secrets where id = 2",
		"select 1 / (random() * 0)::int", "", "begin", "commit", "commit", "rollback", "deallocate all",
		"set search_path = elsewhere", "reset all", "reset all",
	}
	connect(t, c.endpoint()).exec("insert into secrets values (1, 'public', 'hidden') on conflict do nothing")
	w, r := newTwins(c, c.First(), 0, "app"), rand.New(rand.NewPCG(3, 4))
	before := cachedReads(c.First())
	for n := 0; n < 1500 || cachedReads(c.First()) < before+50; n++ {
		var request []pgproto3.FrontendMessage
		for range pick(r, 1, 1, 1, 2) {
			sql, name := pick(r, texts...), pick(r, "", "s1")
			request = append(request, pick(r, msgsOnce(sql), msgsOnce(sql), msgsRun(name), msgsRun(name),
				[]pgproto3.FrontendMessage{msgClose('S', name), msgParse(name, sql)},
				[]pgproto3.FrontendMessage{msgParse("", sql), msgDescribe('S', ""), msgFlush},
				[]pgproto3.FrontendMessage{msgBind("", name), msgExecute("", 1)})...)
		}
		request = pick(r, append(request, msgSync), []pgproto3.FrontendMessage{msgQuery(pick(r, texts...))})
		if strings.HasSuffix(w.same(request...), "Z \"E\"\n") {
			w.same(msgQuery("rollback"))
		}
		if n > 50_000 {
			t.Fatal("the cache does not answer")
		}
	}
}

func cachedSessions(t *testing.T, c *cluster) {
	id := kindsRow(c, 14_000)
	of := func(columns string) string { return "select " + columns + " from kinds where id = " + id }
	w := newTwins(c, c.First(), 1, "app", "set timezone = 'Asia/Kolkata'")
	w.cached(msgQuery(of("d, ts")))
	w.uncached(msgQuery(of("tz")))
	w.cached(msgsBinary(of("tz"))...)
	w.same(msgQuery("set datestyle = German"))
	w.uncached(msgQuery(of("d, ts")))
	w.cached(msgsBinary(of("d, ts"))...)

	for _, setup := range []string{
		"set client_encoding = LATIN1", "set default_transaction_isolation = serializable", "begin",
		"set search_path = public, pg_catalog", "set search_path = elsewhere",
	} {
		w := newTwins(c, c.First(), 1, "app")
		w.cached(msgQuery(of("t")))
		w.same(msgQuery(setup))
		w.uncached(msgQuery(of("t")))
	}
	newTwins(c, c.First(), 1, "batch").uncached(msgQuery(of("t")))

	connect(t, c.endpoint()).exec("insert into secrets values (1, 'public', 'hidden') on conflict do nothing")
	read := msgQuery("select open from secrets where id = 1")
	w = newTwins(c, c.First(), 0, "app")
	w.cached(read)
	w.uncached(append(msgsOnce("set local search_path = elsewhere", read.String), msgSync)...)
	w.same(msgQuery("set search_path = elsewhere, public"))
	w.uncached(read)
	w.cached(msgQuery("select open from public.secrets where id = 1"))
	w.same(msgQuery("reset search_path; create temp table secrets as select 1 as id, 'temporary' as open"))
	before := cachedReads(c.First())
	if got := w.endpoint.raw(read); !strings.Contains(got, "temporary") || cachedReads(c.First()) != before {
		t.Errorf("with a temporary table of that name: %s", got)
	}
	w.same(msgQuery("drop table secrets"))
	w.cached(read)
}

func cachedRights(t *testing.T, c *cluster) {
	owner := connect(t, c.endpoint())
	owner.exec("insert into secrets values (1, 'public', 'hidden') on conflict do nothing")
	open, hidden := msgQuery("select open from secrets where id = 1"), msgQuery("select * from secrets where id = 1")
	newTwins(c, c.First(), 0, "app").cached(hidden)
	here, there := newTwins(c, c.First(), 0, "other"), newTwins(c, c.Sidecars[1], 0, "app", "set role other")
	denied := func(w twins, m *pgproto3.Query) {
		t.Helper()
		rig.Must(t, differ(m.String, w.uncached(m), "E 42501\nZ \"I\"\n"))
	}
	denied(here, open)
	owner.exec("grant select (open) on secrets to other")
	denied(here, open) // nor may it read the key
	owner.exec("grant select (id) on secrets to other")
	for _, w := range []twins{here, there} {
		denied(w, hidden)
		w.cached(open)
	}
	here.cached(open)
	owner.exec("revoke all on secrets from other")
	revoked := time.Now()
	denied(here, open)
	rig.Eventually(t, func() error {
		sent, answer := time.Now(), there.endpoint.raw(open)
		if !strings.HasPrefix(answer, "E 42501") && sent.Sub(revoked) > time.Second {
			t.Fatalf("%v after REVOKE another sidecar answers %s", sent.Sub(revoked), answer)
		}
		return differ("after REVOKE", answer, "E 42501\nZ \"I\"\n")
	})

	owner.exec(`grant select on secrets to other; alter table secrets enable row level security;
create policy none on secrets using (false)`)
	there.uncached(open)
	owner.exec("alter table secrets disable row level security; revoke all on secrets from other")
}

// cachedMigrations reads through another sidecar than the one that alters the table, at once after the answer.
func cachedMigrations(t *testing.T, c *cluster) {
	owner, w := connect(t, c.endpoint()), newTwins(c, c.Sidecars[1], 0, "app")
	owner.exec("insert into changing values (1, 10, 'text')")
	all := msgQuery("select * from changing where id = 1")
	w.same(msgParse("old", all.String), msgSync)
	w.cached(msgBind("", "old"), msgExecute("", 0), msgSync)
	w.cached(all)
	owner.exec("alter table changing alter a type numeric(5, 2), add c bool default true")
	w.same(all)
	w.cached(all)
	rig.Must(t, differ("a statement of before", w.uncached(msgBind("", "old"), msgExecute("", 0), msgSync),
		"E 0A000\nZ \"I\"\n"))

	w = newTwins(c, c.First(), 0, "app")
	w.cached(all)
	owner.exec("create table heir () inherits (changing); insert into heir values (1, 0, 'heir')")
	w.uncached(all)

	owner.exec("insert into words values ('case', 0); alter table words alter word type text collate nocase")
	w.uncached(msgQuery("select * from words where word = 'CASE'"))
}

func cachedFreshness(t *testing.T, c *cluster) {
	readAfterWrites(t, c, "counters", "ringside_row_hits_total")
	readAfterWrites(t, c, "hot", "ringside_near_hits_total", `kind="row"`)
}

// readAfterWrites writes through one sidecar, by SQL and by Redis, and reads through the other at once after each
// answer. It goes on until the counter hits shows that the reads have met cached copies.
func readAfterWrites(t *testing.T, c *cluster, table, hits string, labels ...string) {
	far, id := c.Sidecars[1], c.keysOn(1, 1, 1)[0]
	writer := connect(t, c.endpoint())
	reader, rival := connect(t, dsn(far.Postgres, "app", "app")), connect(t, dsn(far.Postgres, "app", "app"))
	read, key := "select n from "+table+" where id = $1", fmt.Sprint(table, ":", id)
	defer rig.Background(t, time.Millisecond, func() { // fills the cache while the writes commit
		if _, err := rival.try(read, id); err != nil && !t.Failed() {
			t.Error(err)
		}
	})()
	n, before := 0, far.Metric(hits, labels...)
	rig.Eventually(t, func() error {
		for end := n + 60; n < end; n++ {
			want := strconv.Itoa(n)
			switch n % 4 {
			case 0:
				writer.exec("insert into "+table+" values ($1, $2)", id, n)
			case 1:
				c.First().Want("OK", "SET", key, n)
			case 2:
				writer.exec(fmt.Sprintf("begin; update %s set n = %d where id = %d; commit", table, n, id))
			case 3:
				want = ""
				c.First().Want("1", "DEL", key)
			}
			for range 3 { // the later ones leave a copy for the next write
				reader.want(want, read, id)
			}
		}
		if got := far.Metric(hits, labels...) - before; got < 60 {
			return fmt.Errorf("%s has grown by only %v", hits, got)
		}
		return nil
	})
}

func cachedExplain(t *testing.T, c *cluster) {
	id, a := kindsRow(c, 15_000), connect(t, c.endpoint())
	served := fmt.Sprintf("s2|%s|served from the cache, as kinds:%[1]s", id)
	a.await(served, "explain (route) select t from kinds where id = "+id)
	a.await(served, "explain (route) select t from kinds where id = $1", id)
	a.exec("begin")
	if got := a.exec("explain (route) select t from kinds where id = " + id); !strings.HasSuffix(got,
		"; not from the cache: it is in a transaction") {
		t.Errorf("in a transaction: %s", got)
	}
	if got := a.exec("explain (route) select name from users where id = 1"); strings.Contains(got, "cache") {
		t.Errorf("for a keyspace that has not opted in: %s", got)
	}
}

func cachedFailures(t *testing.T, c *cluster) {
	id, w := kindsRow(c, 16_000), newTwins(c, c.First(), 1, "app")
	read := msgQuery("select t from kinds where id = " + id)
	w.cached(read)

	// A read that waits for the cache can be cancelled, long before reply_timeout. If a late confirmation sends it to
	// the shard, it waits for the lock instead.
	blocker := connect(t, c.direct(1, "app"))
	blocker.exec("begin; lock kinds")
	signal := func(s syscall.Signal) {
		for _, server := range c.caches {
			rig.Must(t, syscall.Kill(server.PID(), s))
		}
	}
	signal(syscall.SIGSTOP)
	resume := sync.OnceFunc(func() { signal(syscall.SIGCONT) })
	defer resume()
	rig.Must(t, differ("cancelled", w.endpoint.askAndCancel(read), "Error(57014) Ready(I)"))
	blocker.exec("rollback")
	resume()
	w.cached(read)

	// A row that the sidecar's own role cannot load comes from the shard.
	owner := connect(t, c.direct(1, "ringside"))
	owner.exec(`create type trap as enum ('set'); alter table pairs add trap trap;
create function trap_json(trap) returns json language sql as 'select (1 / (length($1::text) - 3))::text::json';
create cast (trap as json) with function trap_json(trap);
insert into pairs (tenant, id, item, trap)
values ('` + id + `', '00000000-0000-0000-0000-000000000000', 'found', 'set')`)
	sql := "select item from pairs where id = '00000000-0000-0000-0000-000000000000' and tenant = '" + id + "'"
	a := connect(t, c.endpoint())
	rig.Eventually(t, func() error {
		explained := a.exec("explain (route) " + sql)
		return differ(explained, fmt.Sprint(strings.Contains(explained, "served from the cache")), "true")
	})
	if answer := w.uncached(msgQuery(sql)); !strings.Contains(answer, "found") {
		t.Errorf("after a failed load: %s", answer)
	}
}
