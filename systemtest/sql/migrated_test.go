package sql

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"ringside/internal/rig"
)

const migratedTable = "create table @ (id int primary key, v text)"

// breakingMigrations each have a table and a keyspace of their name, for which @ stands.
var breakingMigrations = []struct{ name, kind, do, undo string }{
	{"renamed", "home", "alter table @ rename to @2", "alter table @2 rename to @"},
	{"dropped", "home", "drop table @", migratedTable},
	{"moved", "home", "alter table @ set schema attic", "alter table attic.@ set schema public"},
	{"viewed", "home", "alter table @ rename to @2; create view @ as table @2", "drop view @; alter table @2 rename to @"},
	{"key_renamed", "home", "alter table @ rename id to k", "alter table @ rename k to id"},
	{"key_dropped", "home", "alter table @ drop id cascade", "alter table @ add id serial primary key"},
	{"key_retyped", "home", "alter table @ alter id type numeric", "alter table @ alter id type int"},
	{"not_unique", "home", "alter table @ drop constraint @_pkey", "alter table @ add primary key (id)"},
	{"value_renamed", "home", "alter table @ rename v to w", "alter table @ rename w to v"},
	{"value_dropped", "home", "alter table @ drop v", "alter table @ add v text default 'a'"},
	{"revoked", "home", "revoke all on @ from app", "grant all on @ to app"},
	{"sharded_renamed", "shard", "alter table @ rename to @2", "alter table @2 rename to @"},
	{"sharded_dropped", "shard", "drop table @", migratedTable},
	{"shard_key_renamed", "shard", "alter table @ rename id to k", "alter table @ rename k to id"},
	{"reference_renamed", "reference", "alter table @ rename to @2", "alter table @2 rename to @"},
	{"reference_dropped", "reference", "drop table @", migratedTable},
}

func migratedKeyspace(name, table, value string, sharded bool) string {
	return fmt.Sprintf(`{ name: %s, pattern: "%[1]s:{id:int}", table: %s, value: %s, sharded: %v, ttl: 10m }`,
		name, table, value, sharded)
}

// Promise P11: a migration costs only the keyspace that it breaks.
func TestASidecarStartsAfterAnyMigration(t *testing.T) {
	t.Parallel()
	p, byKind := plan{shards: 2, defaultLimits: true, schema: "create schema attic;"}, map[string][]string{}
	for _, m := range breakingMigrations {
		p.schema += strings.ReplaceAll(migratedTable, "@", m.name) + ";"
		p.keyspaces = append(p.keyspaces, migratedKeyspace(m.name, m.name, "v", m.kind == "shard"))
		byKind[m.kind] = append(byKind[m.kind], m.name)
	}
	c := start(t, p)
	rig.Soak(t)
	s := c.First()
	s.MustRun(append([]string{"table", "shard", "--by", "id", "--wait"}, byKind["shard"]...)...)
	s.MustRun(append([]string{"table", "reference", "--wait"}, byKind["reference"]...)...)
	app := connect(t, c.endpoint())
	var do, undo string // each is one transaction, so that all tables share a flush
	for _, m := range breakingMigrations {
		app.exec("insert into " + m.name + " values (1, 'a')")
		do += strings.ReplaceAll(m.do, "@", m.name) + ";"
		undo += strings.ReplaceAll(m.undo, "@", m.name) + ";"
	}
	app.exec(do)
	for shard := range c.shards {
		connect(t, c.direct(shard, "postgres")).exec("grant app to ringside; alter role ringside nosuperuser replication")
	}

	// A new pod. Only a reload refuses a keyspace that does not fit.
	s.MustStop()
	rig.Must(t, os.RemoveAll(filepath.Join(c.Dir, s.Name)))
	c.Plan.Keyspaces = slices.Concat(keyspaces, p.keyspaces)
	s.MustStart()
	with := func(list []string, keyspace string) []string { return append(slices.Clone(list), keyspace) }
	awaitReload := func(list []string, successful string) {
		c.Plan.Keyspaces = list
		rig.Must(t, s.Reload())
		rig.Eventually(t, func() error {
			_, rest, _ := strings.Cut(s.Page("/metrics"), "\nringside_config_last_reload_successful ")
			return differ("the reload's success", rest[:1], successful)
		})
	}
	good := c.Plan.Keyspaces
	awaitReload(with(good, migratedKeyspace("typo", "notes", "bdoy", false)), "0")
	awaitReload(good, "1")

	app = connect(t, c.endpoint())
	app.exec("insert into users values (1, 'Ada')")
	app.want("a|a", "select s.v, r.v from sharded_renamed2 s, reference_renamed2 r")
	s.Want("Ada", "GET", "user:1")
	status := s.Run("status").Stdout
	for _, m := range breakingMigrations {
		get, set := s.Try("GET", m.name+":1"), s.Try("SET", m.name+":1", "b")
		named := strings.Contains(status, "keyspace "+m.name+" cannot use")
		if !named || !strings.HasPrefix(get, "-BADROW") || !strings.HasPrefix(set, "-") {
			t.Errorf("%s: named by status: %v, GET: %s, SET: %s", m.name, named, get, set)
		}
	}
	app.exec(undo)
	for _, m := range breakingMigrations {
		if m.undo == migratedTable {
			s.Want(rig.NilReply, "GET", m.name+":1")
		} else {
			s.Want("a", "GET", m.name+":1")
		}
	}
	rig.Eventually(t, func() error {
		_, rest, _ := strings.Cut(s.Run("status").Stdout, "cannot use table")
		return differ("status", rest, "")
	})

	// A typing mistake looks like a migration that has not run yet.
	s.MustStop()
	misspelt := slices.Clone(good)
	for i := range misspelt {
		misspelt[i] = strings.Replace(misspelt[i], "value: body", "value: bdoy", 1)
	}
	for _, c.Plan.Keyspaces = range [][]string{with(good, migratedKeyspace("typo", "nowhere", "v", true)), misspelt} {
		s.MustStart()
		s.Run("status").Fails()
		if status := s.Page("/status"); !strings.Contains(status, "cannot use table") {
			t.Errorf("status does not name a keyspace that was never served: %s", status)
		}
		s.MustStop()
	}
}
