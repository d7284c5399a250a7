package sql

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"ringside/internal/local/childproc"
	"ringside/internal/local/realpg"
	"ringside/internal/rig"
	"ringside/sidecar/config"
)

// ownObjects changes if one of ringside's objects is made anew or altered, or its large object is written.
const ownObjects = `select md5(string_agg(o, ' ' order by o)) from (
	select concat(oid, relname) from pg_class where relnamespace = 'ringside'::regnamespace and relname <> 'owner_notes'
	union all select concat(oid, proname) from pg_proc where pronamespace = 'ringside'::regnamespace
	union all select oid::text from pg_constraint where connamespace = 'ringside'::regnamespace
	union all select oid::text from pg_publication
	union all select xmin::text from ringside.schema_version
	union all select xmin::text from pg_largeobject where loid = ringside.forwarding_object()) s (o)`

// restoreCommands dumps a database, and returns the usual ways to put that dump back.
func restoreCommands(t *testing.T, tool func(string) string, dsn string) [][]string {
	archive, plain := filepath.Join(t.TempDir(), "archive"), filepath.Join(t.TempDir(), "plain.sql")
	rig.Command{}.Run(t, tool("pg_dump"), "--no-sync", "-Fc", "-f", archive, dsn).Succeeds()
	rig.Command{}.Run(t, tool("pg_restore"), "--clean", "--if-exists", "-f", plain, archive).Succeeds()
	return [][]string{
		{tool("pg_restore"), "-v", "--single-transaction", "--clean", "--if-exists", "-d", dsn, archive},
		{tool("pg_restore"), "-v", "--clean", "--if-exists", "-d", dsn, archive},
		{tool("pg_restore"), "-v", "--jobs=2", "--exit-on-error", "--clean", "-d", dsn, archive},
		{tool("psql"), "--no-psqlrc", "--set", "ON_ERROR_STOP=1", "-f", plain, dsn},
	}
}

// serveFileOfInit starts a sidecar with the file that init --sql writes, and returns the DSN of its SQL port.
func serveFileOfInit(t *testing.T, db realpg.Owned, port int) string {
	args := []string{
		rig.Program(t), "init", "--sql", "--redis", rig.Redis(t).Addr(),
		"--postgres", fmt.Sprintf("postgres://%s@127.0.0.1:%d/%s?sslmode=disable", db.Owner, port, db.Name),
	}
	for _, flag := range []string{"--listen", "--admin", "--gossip", "--sql-listen"} {
		free, err := childproc.FreePort()
		rig.Must(t, err)
		args = append(args, flag, fmt.Sprint("127.0.0.1:", free))
	}
	text, path := rig.Command{}.Run(t, args...).Succeeds().Stdout, filepath.Join(t.TempDir(), "ringside.yaml")
	rig.Must(t, os.WriteFile(path, []byte(text), 0o600))
	cfg, err := config.Parse(path, []byte(text), func(string) string { return "" })
	rig.Must(t, err)
	sidecar, err := childproc.Start(childproc.Options{Path: args[0], Args: []string{"serve", "-c", path}})
	rig.Must(t, err)
	t.Cleanup(func() { rig.Must(t, sidecar.Stop(syscall.SIGTERM, rig.Limit)) })
	rig.Eventually(t, func() error { return rig.Command{}.Run(t, args[0], "table", "list", "--wait", "-c", path).Err() })
	return fmt.Sprintf("postgres://%s:%s@%s/%s?sslmode=disable",
		db.Owner, string(cfg.Postgres.Users[0].Password), cfg.Postgres.Listen, db.Name)
}

func TestOneDatabaseWithTheFileOfInit(t *testing.T) {
	t.Parallel()
	pg := rig.OwnPostgres(t, map[string]string{"max_connections": "100"})
	db := pg.OwnedDatabase(t, realpg.OwnedOptions{Replication: true})
	direct, admin := connect(t, db.DSN), connect(t, db.SuperuserDSN)
	direct.exec(`create table films (id serial primary key, title text);
		insert into films (title) values ('Alien'); select lo_from_bytea(4242, 'poster'); create table visits (zone text);
		create function visit() returns trigger language plpgsql as $$ begin
			perform set_config('app.zone', new.zone, false); set bytea_output = escape; return new; end $$;
		create trigger visit before insert on visits for each row execute function visit()`)
	port := serveFileOfInit(t, db, pg.Port())
	// cached waits until the port gives the rows although the table is locked.
	cached := func(c *client, rows, sql string) {
		c.t.Helper()
		rig.Eventually(c.t, func() error {
			c.exec("set lock_timeout = '100ms'")
			if got, err := c.try(sql); err == nil {
				rig.Must(c.t, differ(sql, got, rows))
			}
			direct.exec("begin; lock films")
			defer direct.exec("rollback")
			got, err := c.try(sql)
			if err == nil {
				rig.Must(c.t, differ(sql, got, rows))
			}
			return err
		})
	}

	t.Run("a trigger's settings count for cached results", func(t *testing.T) {
		a, b := connect(t, port), connect(t, port)
		const read = `select '\x41'::bytea from films`
		a.exec("set lock_timeout = '100ms'") // as b will have
		a.exec("insert into visits values ('north')")
		cached(b, `\x41`, read)
		a.want("A", read)
		a.want("north", "show app.zone")
	})

	t.Run("a restore", func(t *testing.T) {
		app, writer := connect(t, port), connect(t, port)
		writer.exec("create table ringside.owner_notes as select 'the application''s'")
		before := admin.exec(ownObjects)
		commands := restoreCommands(t, func(name string) string { return pg.Program(t, name) }, port)
		for _, command := range commands[:rig.Size(2, len(commands))] {
			writer.exec("update films set title = 'Brazil'; select lo_put(4242, 0, 'x'); delete from ringside.owner_notes")
			cached(app, "Brazil", "select title from films")
			rig.Command{}.Run(t, command...).Succeeds()
			cached(app, "Alien", "select title from films")
			writer.want("poster|the application's", "select encode(lo_get(4242), 'escape'), * from ringside.owner_notes")
			rig.Must(t, differ("ringside's objects", admin.exec(ownObjects), before))
		}
		direct.exec("update films set title = 'Casablanca'")
		app.await("Casablanca", "select title from films")
	})

	t.Run("ringside's objects", func(t *testing.T) {
		app := connect(t, port)
		for sql := range strings.SplitSeq(`drop schema ringside cascade|alter schema ringside rename to other|
			delete from ringside.catalog|truncate films, ringside.view|copy ringside.owner from stdin|
			with d as (delete from ringside.view) select|prepare p as delete from ringside.view|
			alter table ringside.view add n int|drop function ringside.serves_epoch|drop owned by current_user|
			do $$ begin drop table ringside.outbox; end $$|set search_path = ringside; delete from catalog|
			drop index ringside.rests_not|drop index ringside.rests_0123456789abcdef0123456789abcdef|
			drop sequence ringside.commit_stamp|alter sequence ringside.commit_stamp restart|
			revoke all on all functions in schema ringside from public`, "|") {
			app.wantError("42501", sql)
		}
		app.wantError("42501", "update ringside.view set epoch = $1", 0)
		app.exec("select ringside.vnode('a'); create view mine as table ringside.ownership; analyze ringside.owner")
	})
}

func TestARestoreThroughThePortOfTwoShards(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := start(t, plan{
		sidecars: 2, shards: 2, schema: "create table lands (id int primary key)",
		endpoint: []string{"cached_tables: [users]"},
	})
	app, far := connect(t, c.endpoint()), newResultReader(t, c.Sidecars[1], "app")
	c.First().MustRun("table", "reference", "lands", "--wait")
	app.exec("insert into users (id, name) select i, 'Ada' from generate_series(1, 20) i; insert into lands values (1)")
	const read = "select name, count(*) from users group by 1"
	commands := restoreCommands(t, c.postgresTool, c.endpoint())
	// Within one transaction the new table is a reference table still, and lacks its triggers.
	rig.Command{}.Run(t, commands[0]...).Fails("reference table public.lands")
	app.want("20", "select count(*) from users, lands")
	for _, command := range append(commands[1:], commands[0]) {
		app.exec("update users set name = 'Grace'")
		far.hit("Grace|20", read)
		rig.Must(t, differ("the row", far.sidecar.Try("GET", "user:1"), "Grace"))
		rig.Command{}.Run(t, command...).Succeeds()
		far.hit("Ada|20", read)
		rig.Must(t, differ("the row", far.sidecar.Try("GET", "user:1"), "Ada"))
		app.want("20", "select count(*) from users, lands")
		c.First().MustRun("table", "shard", "users", "--by", "id", "--wait")
		far.want("Ada|20", read)
		rig.Must(t, differ("rows on the second shard", c.admin(1, "select count(*) > 0 from users"), "t"))
	}
}
