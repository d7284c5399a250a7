package origin

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"ringside/internal/local/realpg"
	"ringside/internal/local/realpgbouncer"
	"ringside/internal/rig"
	"ringside/shard"
	"ringside/shard/keyspace"
)

// The path is that of a role named ringside. Behind a pooler the session cannot be relied on to change it.
func TestATableNamedLikeOneOfRingsidesIsTheApplications(t *testing.T) {
	t.Parallel()
	f := newRowFixture(t, Config{}, "", []string{"part:{id:int} part", "box:{id:int} outbox", "view:{id:int} view"},
		`create table part (id bigint primary key, n int)`, `create table outbox (like part including all)`,
		`create table view (like part including all)`)
	s := f.pools["s1"].session(t)
	if _, err := s.Conn().Exec(t.Context(), `set search_path = ringside, public`); err != nil {
		t.Fatal(err)
	}
	s.Release()
	f.wantProblems()
	for name, table := range map[string]string{"part": "part", "box": "outbox", "view": "view"} {
		f.want(`SET `+name+`:1 {"n":2}`, "inserted")
		f.want(`GET `+name+`:1`, `{"id":1,"n":2}`)
		f.wantSQL(`select n::text from public.`+table, "2")
		f.want(`DEL `+name+`:1`, "changed")
	}
}

func TestTheFirstRequestAfterAMigrationGoesByTheNewTable(t *testing.T) {
	t.Parallel()
	f := newRowFixture(t, Config{}, "", []string{"m:{id:int} m"},
		`create schema "o'dd \ ""name"""`, `create domain positive as int check (value > 0)`,
		`create table m (id bigint primary key, n positive, g int generated always as (id * 2) stored, doc text,
		no int generated always as identity)`, `insert into m (id) values (1)`,
		`do $$ begin execute format('alter database %I set search_path = public, "o''dd \ ""name"""', current_database()); end $$`,
		`set search_path = public, "o'dd \ ""name"""`)
	for _, c := range []struct{ ddl, command, column, want string }{
		{`alter table m alter g drop expression`, `SET m:1 {"g":99}`, "g", "99"},
		{`alter table m alter no drop identity`, `SET m:1 {"no":7}`, "no", "7"},
		{`alter table m alter doc type jsonb using null`, `HSET m:1 doc {"a":1}`, "jsonb_typeof(doc)", "object"},
		{`alter table m alter doc type text`, `HSET m:1 doc "a"`, "doc", `"a"`},
		{`alter table m alter doc type int[] using null`, `HSET m:1 doc [1,2]`, "doc", "{1,2}"},
		{`alter table m add more text`, `SET m:1 {"more":"x"}`, "more", "x"},
		{`alter table m rename more to less`, `SET m:1 {"less":"y"}`, "less", "y"},
		{`alter table m rename to old; create table m (id bigint primary key, n int, less jsonb); insert into m values (1)`,
			`HSET m:1 less [1]`, "jsonb_typeof(less)", "array"},
		{`create domain needed as int not null; alter table m add must needed default 1`, `SET m:1 {"n":6}`, "n", "6"},
		{`alter table m add k int`, `INCR m:1 k`, "k", "1"},
		{`alter table m drop k, add k int generated always as (n + 1) stored`, `SET m:1 {"k":9}`, "k", "6"},
		{`alter table m set schema "o'dd \ ""name"""`, `SET m:1 {"n":5}`, "n", "5"},
		{`alter table m set schema public`, `GET m:1`, "n", "5"},
	} {
		f.want(`SET m:1 {"n":1}`, "changed")
		f.want(`SET m:1 {"n":5}`, "changed")
		f.exec(c.ddl)
		if got := f.do(c.command); got != "changed" && got[0] != '{' {
			t.Errorf("%s: %s: %s", c.ddl, c.command, got)
		}
		f.wantSQL(`select `+c.column+`::text from m`, c.want)
		f.want(`GET m:1`, f.text(`select row_to_json(m)::text from m`))
	}
	f.exec(`alter table m drop k, alter n type numeric using 0.5`)
	f.want(`INCR m:1 n`, "BADROW not an integer")
}

// The statement was built, and sent, before the migration committed.
func TestAWriteThatWaitsForAMigrationGoesByItsResult(t *testing.T) {
	t.Parallel()
	f := newRowFixture(t, Config{}, "", []string{"m:{id:int} m"}, `create table m (id bigint primary key, doc text)`)
	f.want(`HSET m:1 doc {"a":0}`, "inserted")
	f.exec(`begin; alter table m alter doc type jsonb using doc::jsonb`)
	var write sync.WaitGroup
	write.Go(func() { f.want(`HSET m:1 doc {"a":1}`, "changed") })
	rig.Await(t, "the write waits for the table", func() bool {
		return f.text(`select count(*)::text from pg_locks where relation = 'm'::regclass and not granted`) != "0"
	})
	f.exec(`commit`)
	write.Wait()
	f.wantSQL(`select doc::text from m`, `{"a": 1}`)
}

func TestANameComesToMeanATableEarlierInThePath(t *testing.T) {
	t.Parallel()
	f := newRowFixture(t, Config{}, "", []string{"m:{id:int} m"}, `create table m (id bigint primary key)`,
		`create schema app`,
		`do $$ begin execute format('alter database %I set search_path = app, public', current_database()); end $$`)
	f.want(`GET m:1`, "nil")
	f.exec(`create table app.m (id bigint primary key); insert into app.m values (1)`)
	f.Confirmation("s1").Learn(shard.View{Epoch: at.Epoch + 1, Phase: shard.Done}) // that of the flush
	f.want(`GET m:1`, `{"id":1}`)
}

func TestRowSecurityNeverMakesARowAbsent(t *testing.T) {
	t.Parallel()
	f := newRowFixture(t, Config{}, "", []string{"r:{id:int} r"},
		`create table r (id bigint primary key, n int)`, `insert into r values (1, 0), (2, 0)`)
	f.wantProblems()
	f.want(`GET r:2`, `{"id":2,"n":0}`)
	f.want(`DEL r:3`, "nothing")
	const hidden, secure = "BADROW row security", `alter table r enable row level security, force row level security`
	f.exec(`create policy odd on r using (id % 2 = 1)`)
	for _, command := range []string{
		`GET r:2`, `DEL r:2`, `XX r:2 {"n":1}`, `XX r:2 {}`, `GET r:5`,
	} {
		f.exec(`alter table r disable row level security`)
		f.want(`SET r:1 {"n":0}`, "changed")
		f.exec(secure) // the command is the first after this
		f.want(command, hidden)
	}
	for _, command := range []string{`SET r:2 {"n":1}`, `NX r:2 {"n":1}`, `INCR r:2 n`, `SET r:4 {}`} {
		f.want(command, "BADROW security")
	}
	if got := f.get("r:1", "r:2"); got[0] != `{"id":1,"n":0}` || !resultIs(got[1], hidden) {
		t.Errorf("a visible row and a hidden one: %q", got)
	}
	f.want(`SET r:1 {"n":1}`, "changed")
	f.want(`SET r:3 {"n":1}`, "inserted")
	f.wantProblems("r: BYPASSRLS")

	f.exec(`create policy everything on r for select using (true)`)
	f.want(`GET r:2`, `{"id":2,"n":0}`)
	f.want(`GET r:9`, "nil")
	f.want(`DEL r:9`, "nothing")
	f.want(`DEL r:2`, hidden) // it is visible, but the policy for deletes keeps it
	f.want(`XX r:2 {"n":1}`, hidden)
	f.wantProblems()
	f.exec(`create policy small on r as restrictive using (id < 2)`)
	f.want(`GET r:2`, hidden)
	f.exec(`alter table r no force row level security`)
	f.wantSQL(`select string_agg(id || '=' || n, ' ' order by id) from r`, "1=1 2=0 3=1")
}

func TestAKeyOrARowThatAnEncodingCannotHoldFailsAlone(t *testing.T) {
	t.Parallel()
	for encoding, c := range map[string]struct{ bad, setUp string }{
		"LATIN1":    {"t:😀", `select`},
		"SQL_ASCII": {"t:bytes", `insert into t values ('bytes', convert_from('\x636166e9', 'SQL_ASCII'))`},
	} {
		f := newRowFixture(t, Config{}, "ENCODING '"+encoding+"' LC_COLLATE 'C' LC_CTYPE 'C' TEMPLATE template0",
			[]string{"t:{k} t"}, `create table t (k text primary key, v text)`, c.setUp,
			`insert into t select n, 'v' from generate_series(0, 19) n`)
		f.wantProblems()
		f.want(`SET t:é {"v":"ü"}`, "inserted")
		f.want(`GET t:é`, `{"k":"é","v":"ü"}`)
		f.want(`GET `+c.bad, "BADROW encoding")
		var keys []string
		for n := range 20 {
			if keys = append(keys, fmt.Sprint("t:", n)); n%9 == 0 || n == 19 {
				keys[n] = c.bad
			}
		}
		for n, got := range f.get(keys...) {
			want := fmt.Sprintf(`{"k":"%d","v":"v"}`, n)
			if keys[n] == c.bad {
				want = "BADROW encoding"
			}
			if !resultIs(got, want) {
				t.Errorf("%s, key %d: got %s, want %s", encoding, n, got, want)
			}
		}
		if encoding == "LATIN1" {
			f.want(`SET t:😀 {}`, "BADROW LATIN1")
			f.want(`SET t:1 {"v":"😀"}`, `BADROW column "v"`)
		} else {
			f.want(`SET t:bytes {"v":"mended"}`, "changed")
			f.exec(`do $$ begin execute format('alter table t rename v to %I', convert_from('\xe9', 'SQL_ASCII')); end $$`)
			f.want(`SET t:1 {"v":"x"}`, "BADROW UTF8")
		}
	}
}

func TestWhatWillNotPassIsNotAShardThatIsDown(t *testing.T) {
	t.Parallel()
	f := newRowFixture(t, Config{}, "", []string{"r:{id:int} r"},
		`create table r (id bigint primary key, n int)`, `insert into r values (1, 0), (2, 0)`)
	for _, c := range []struct{ ddl, undo, commands, want string }{
		{`revoke select on r from current_user`, `grant select on r to current_user`, "GET DEL INCR", "permission denied"},
		{`revoke update on r from current_user`, `grant update on r to current_user`, "INCR", "permission denied"},
		{`alter table r rename to q`, `alter table q rename to r`, "GET DEL INCR", "table r on shard s1: the table does not exist"},
		{`alter table r rename id to di`, `alter table r rename di to id`, "GET DEL INCR", "id"},
		{`alter table r alter id type text`, `alter table r alter id type bigint using id::bigint`, "GET DEL INCR", "the pattern says int"},
		{`alter table r drop constraint r_pkey`, `alter table r add primary key (id)`, "INCR", "42P10"},
	} {
		f.exec(c.ddl)
		for command := range strings.FieldsSeq(c.commands) {
			f.want(command+` r:1 n`, "BADROW "+c.want)
		}
		f.exec(c.undo)
		f.want(`KEEP r:1 n`, "changed")
		f.want(`GET r:1`, `{"id":1,"n":0}`)
	}
	f.exec(`revoke update on r from current_user`)
	f.wantProblems()
	f.want(`DEL r:2`, "changed") // needs no more than its own right
	f.exec(`drop table r`)
	f.want(`GET r:1`, "BADROW does not exist")
	if got := f.Problems(); len(got) != 1 || got[0].Reason != reasonMissing {
		t.Errorf("problems: %v", got)
	}
}

func TestAKeyspaceWhoseColumnIsGoneIsRefusedUntilItIsBack(t *testing.T) {
	t.Parallel()
	f := newRowFixture(t, Config{ViewTTL: 100 * time.Millisecond}, "", nil,
		`create table r (id bigint primary key, name text, doc jsonb)`, `insert into r values (1, null, '{"name":1}')`)
	named, err := keyspace.NewSet([]*keyspace.Keyspace{
		compile(t, keyspace.Spec{Name: "r", Pattern: "r:{id:int}", Table: "r", Value: "name"}),
	})
	if err != nil {
		t.Fatal(err)
	}
	f.set.Replace(named)
	f.run()
	for _, column := range []string{"name", "id"} {
		f.want(`GET r:1`, `{"id":1,"name":null,"doc":{"name": 1}}`)
		f.exec(`alter table r rename ` + column + ` to title`)
		f.want(`GET r:1`, "BADROW "+column)
		if got := f.Problems(); len(got) != 1 || got[0].Reason != reasonNoColumn(column) {
			t.Errorf("without %s: problems %v", column, got)
		}
		f.exec(`alter table r rename title to ` + column)
		rig.Await(t, "the problem ends without a request", func() bool { return len(f.Problems()) == 0 })
	}
}

func TestAShardThatIsNotSetUpYetIsDown(t *testing.T) {
	t.Parallel()
	db := rig.Postgres(t).OwnedDatabase(t, realpg.OwnedOptions{})
	blank := &fixture{t: t, sql: rig.Connect(t, db.DSN)}
	blank.Fleet = newFleet(t, Config{}, ShardConfig{Name: "s1", DSN: db.DSN, MaxConnections: 9})
	f := rowFixture{blank, keyspaceSet(t, "r:{id:int} r")}
	for _, ddl := range []string{`select`, `create table r (id bigint primary key)`} {
		f.exec(ddl)
		for _, command := range []string{`GET r:1`, `SET r:1 {}`} {
			if got := f.do(command); !strings.HasPrefix(got, "error shard s1") {
				t.Errorf("%s: %s: %s", ddl, command, got)
			}
		}
	}
}

// Under the database's default, Remember would read the owner by a snapshot from before its locks.
func TestRememberSeesAnOwnerThatChangedWhileItWaited(t *testing.T) {
	t.Parallel()
	f := newRowFixture(t, Config{LockTimeout: time.Minute}, "", []string{"r:{id:int} r"})
	s := f.pools["s1"].session(t)
	if _, err := s.Conn().Exec(t.Context(), `set default_transaction_isolation = serializable`); err != nil {
		t.Fatal(err)
	}
	s.Release()
	k := f.key("r:1")
	f.exec(fmt.Sprintf(`begin; select pg_advisory_xact_lock(%d, 0)`, LockGlobal))
	f.setOwner(k.ShardVnode, "moved")
	result := make(chan error)
	go func() { result <- f.Remember(t.Context(), "s1", &k) }()
	rig.Await(t, "Remember waits", func() bool {
		return f.text(`select count(*)::text from pg_locks where pg_backend_pid() = any(pg_blocking_pids(pid))`) != "0"
	})
	f.exec(`commit`)
	if err := <-result; !errors.Is(err, shard.ErrNotOwner) {
		t.Errorf("got %v", err)
	}
}

// Each way to the shard gets the same values, whatever the database's settings are.
func TestValuesDoNotDependOnTheDatabasesSettings(t *testing.T) {
	t.Parallel()
	direct := newRowFixture(t, Config{}, "", []string{"r:{id:int} r"},
		`create table r (id int primary key, f float8, at timestamptz, span interval, days daterange, b bytea, doc text)`,
		`do $$ declare s text; begin foreach s in array array['timezone = ''Asia/Tokyo''', 'datestyle = ''SQL, DMY''',
	'intervalstyle = sql_standard', 'extra_float_digits = 0', 'bytea_output = escape',
	'default_transaction_isolation = serializable'] loop
	execute format('alter database %I set %s', current_database(), s); end loop; end $$`)
	pooler := realpgbouncer.Start(t, direct.dsn, realpgbouncer.Options{Mode: realpgbouncer.Transaction})
	pooled := rowFixture{&fixture{t: t, sql: direct.sql}, direct.set}
	pooled.Fleet = newFleet(t, Config{Keyspaces: direct.set}, ShardConfig{Name: "s1", DSN: pooler.DSN(), MaxConnections: 9})
	const given = `{"f":0.30000000000000004,"at":"2026-01-02 03:00:00","span":"-1 days +02:00:00",` +
		`"days":"[2026-01-02,2026-03-04)","b":"\\x00ff"}`
	const read = `{"id":1,"f":0.30000000000000004,"at":"2026-01-02T03:00:00+00:00","span":"-1 days +02:00:00",` +
		`"days":"[2026-01-02,2026-03-04)","b":"\\x00ff","doc":null}`
	for _, f := range []rowFixture{direct, pooled} {
		f.want(`SET r:1 `+given, "inserted")
		f.want(`GET r:1`, read)
		f.want(`SET r:1 `+read, "changed")
		if got := f.get("r:1", "r:2"); got[0] != read || got[1] != "nil" {
			t.Errorf("written back: %q", got)
		}
		f.exec(`alter table r alter doc type jsonb using null`)
		f.want(`HSET r:1 doc [1]`, "changed")
		f.wantSQL(`select jsonb_typeof(doc) from r`, "array")
		f.want(`HSET r:1 f x`, `BADROW column "f"`)
		f.want(`DEL r:1`, "changed")
		f.exec(`alter table r alter doc type text`)
	}
}

// Guards P3: a transaction that a pooler has queued does not commit after its writer has given up.
func TestAWriteThatAPoolerHoldsBackIsNotCommittedLater(t *testing.T) {
	t.Parallel()
	direct := newRowFixture(t, Config{}, "", []string{"r:{id:int} r"}, `create table r (id int primary key, n int)`)
	pooler := realpgbouncer.Start(t, direct.dsn, realpgbouncer.Options{Mode: realpgbouncer.Transaction, PoolSize: 1})
	f := rowFixture{&fixture{t: t, sql: rig.Connect(t, pooler.DSN())}, direct.set}
	s1 := ShardConfig{Name: "s1", DSN: pooler.DSN(), MaxConnections: 9}
	f.Fleet = newFleet(t, Config{WriteTimeout: 3 * time.Second}, s1)
	f.want(`SET r:1 {"n":0}`, "inserted") // these two prepare the statements
	f.want(`SET r:1 {"n":1}`, "changed")

	f.exec(`begin`) // takes the pooler's only server connection
	if got := f.do(`SET r:1 {"n":2}`); !strings.Contains(got, "no answer") || strings.Contains(got, "unknown") {
		t.Errorf("got %s, want it known to have failed", got)
	}
	f.exec(`commit`)
	f.wantSQL(`select n::text from r`, "1")
}
