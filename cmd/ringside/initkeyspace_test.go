package main

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"ringside/internal/local/realpg"
	"ringside/internal/rig"
	"ringside/sidecar/config"
)

// Guards P13: Redis commands reach no table until the user has chosen it, and then only after a login.
func TestInitOffersOnlyTheTablesThatAreAskedFor(t *testing.T) {
	t.Parallel()
	pg := rig.Postgres(t)
	// newServers returns a database with two tables, and the flags of init for it and for an empty Redis.
	newServers := func(t *testing.T) (dsn string, flags []string) {
		dsn = pg.OwnedDatabase(t, realpg.OwnedOptions{Replication: true}).DSN
		runSQL(t, dsn, `create table orders (id int primary key, item text); create table users (id int primary key);
			insert into orders values (1, 'pen'), (3, 'ink'); insert into users values (1)`)
		return dsn, []string{"--redis", rig.Redis(t).Addr(), "--postgres", dsn}
	}

	t.Run("none", func(t *testing.T) {
		dsn, flags := newServers(t)
		s, path, got := proposed(t, nil, flags...)
		s.start(t, path)
		client := dialLines(t, "tcp", s.redis)
		if replies := client.do("DEL orders:1") + client.do("EXISTS orders:3"); replies != ":0:0" {
			t.Errorf("DEL and EXISTS give %s, and an empty Redis gives :0:0", replies)
		}
		if rows := runSQL(t, dsn, "select count(*) from orders"); rows != "2" {
			t.Errorf("%s of 2 orders are left", rows)
		}
		wantSaid(t, got.stderr, "2 tables, 0 of them with a keyspace", "--keyspace TABLE")
	})

	t.Run("one", func(t *testing.T) {
		dsn, flags := newServers(t)
		s, path, got := proposed(t, nil, append(flags, "--keyspace", "orders")...)
		cfg, err := config.Load(path, func(string) string { return "" })
		rig.Must(t, err)
		password := string(cfg.Redis.Password)
		if len(password) < 26 || strings.Contains(got.stderr, password) {
			t.Errorf("the password is %q, and init says:\n%s", password, got.stderr)
		}
		s.start(t, path)
		client := dialLines(t, "tcp", s.redis)
		if reply := client.do("DEL orders:1"); !strings.HasPrefix(reply, "-NOAUTH") {
			t.Errorf("DEL without a login gives %s", reply)
		}
		replies := client.do("AUTH "+password) + client.do("EXISTS orders:1") + client.do("DEL users:1")
		if rows := runSQL(t, dsn, "select count(*) from users"); replies != "+OK:1:0" || rows != "1" {
			t.Errorf("the replies are %s, and %s of 1 users are left", replies, rows)
		}
	})

	t.Run("by hand", func(t *testing.T) {
		_, flags := newServers(t)
		s, path, got := proposed(t, nil, flags...)
		edited := regexp.MustCompile(`# (keyspaces:|- \{ name: orders)`).ReplaceAllString(got.stdout, "$1")
		rig.Must(t, os.WriteFile(path, []byte(edited), 0o600))
		s.start(t, path)
		if item := commandIn(t, s.redis, 0, "HGET", "orders:3", "item"); item != "ink" {
			t.Errorf("the item is %s", item)
		}
	})
}

func TestInitRefusesATableThatCannotHaveAKeyspace(t *testing.T) {
	t.Parallel()
	dsn, redis := rig.Postgres(t).OwnedDatabase(t, realpg.OwnedOptions{Replication: true}).DSN, rig.Redis(t).Addr()
	runSQL(t, dsn, `create table audit (line text); create table taken (id int primary key);
		create unlogged table scratch (id int primary key); create view lines as select * from audit;
		create schema a; create table a.b (id int primary key); create table "c.d" (id int primary key);
		create schema c; create table c.d (line text);
		create schema many;
		do $$ begin for i in 1..201 loop execute format('create table many.t%s (id int primary key)', i); end loop; end $$;
		create schema z; create table z.last (id int primary key)`)
	commandIn(t, redis, 0, "MSET", "taken:1", "x", "row:taken:1", "x")
	for table, want := range map[string]string{
		"absent":  "--keyspace absent: the database has no such table",
		"lines":   "--keyspace lines: it is a view, a partition, or part of an extension or of ringside",
		"audit":   "--keyspace audit: it has no primary key",
		"c.d":     "--keyspace c.d: it has no primary key",
		"scratch": "is unlogged",
		"taken":   "write its keyspace by hand",
	} {
		got := ringside(t, nil, "init", "--redis", redis, "--postgres", dsn, "--keyspace", "a.b", "--keyspace", table)
		if got.code != 1 || got.stdout != "" || strings.Count(got.stderr, "\n") != 1 || !strings.Contains(got.stderr, want) {
			t.Errorf("%s: %v\nwant %s", table, got, want)
		}
	}
	_, _, got := proposed(t, nil, "--redis", redis, "--postgres", dsn, "--keyspace", "z.last", "--keyspace", "z.last")
	wantSaid(t, got.stderr, "1 of them with a keyspace")
}
