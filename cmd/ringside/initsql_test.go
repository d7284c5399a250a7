package main

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"ringside/internal/local/realpg"
	"ringside/internal/rig"
	"ringside/sidecar/config"
)

// From the file of init --sql, serve is enough; and no table is cached whose direct writes would go unnoticed.
func TestInitForASQLApplication(t *testing.T) {
	t.Parallel()
	pg := rig.OwnPostgres(t, map[string]string{"max_connections": "100", "max_slot_wal_keep_size": "1GB"})
	withTables := func(t *testing.T, db realpg.Owned) realpg.Owned {
		runSQL(t, db.DSN, applicationSchema)
		runSQL(t, db.SuperuserDSN, fmt.Sprintf(othersSchema, db.Owner))
		return db
	}
	propose := func(t *testing.T, db realpg.Owned) (*served, string, result, *config.Config) {
		dsn := fmt.Sprintf("postgres://%s@127.0.0.1:%d/%s?sslmode=disable", db.Owner, pg.Port(), db.Name)
		s, path, got := proposed(t, nil, "--sql", "--sql-listen", freeAddr(t), "--redis", rig.Redis(t).Addr(), "--postgres", dsn)
		text, err := os.ReadFile(path)
		rig.Must(t, err)
		cfg, err := config.Parse(path, text, func(string) string { return "" })
		rig.Must(t, err)
		if p := cfg.Postgres; len(cfg.Keyspaces) > 0 || cfg.Shards[0].MaxConnections != 77 || cfg.Admin.Token == "" ||
			p.QueryWait != time.Minute || p.LockWait != 3*time.Second || strings.Contains(got.stderr, string(cfg.Admin.Token)) {
			t.Errorf("%v", got)
		}
		return s, path, got, cfg
	}

	t.Run("followed", func(t *testing.T) {
		db := pg.OwnedDatabase(t, realpg.OwnedOptions{Replication: true})
		s, path, got, cfg := propose(t, withTables(t, db))
		want := []string{
			"billing.invoice", "Accounts", "audit", "coupon", "customer", "event", "film", "film_actor", "optional",
			"order items", "payment", "tag",
		}
		if p := cfg.Postgres; !p.CacheNewTables || len(p.CachedTables) > 0 || p.ResultTTL != 6*time.Hour {
			t.Errorf("%v", got)
		}
		wantSaid(t, got.stdout, "scratch: it is unlogged", "secret: it has row security", "lent: ringside's role may not")
		wantSaid(t, ringside(t, nil, "doctor", "-c", path).stdout, "0 faults", "trigger on each cached table", "a replication slot")
		s.start(t, path)
		port := fmt.Sprintf("postgres://%s:%s@%s/%s?sslmode=disable",
			db.Owner, string(cfg.Postgres.Users[0].Password), cfg.Postgres.Listen, db.Name)
		if title := runSQL(t, port, "select title from film join film_actor using (film_id)"); title != "Alien" {
			t.Errorf("the SQL port answers %q", title)
		}
		env := map[string]string{"RINGSIDE_TOKEN": string(cfg.Admin.Token)}
		list := ringside(t, env, "table", "list", "--wait", "--admin", s.admin)
		wantSaid(t, list.stdout, append(want, "new tables are cached")...)
		if strings.Count(list.stdout, "  cached") != len(want) {
			t.Errorf("%v", list)
		}
		if refused := ringside(t, env, "table", "cache", "lent", "--admin", s.admin); !strings.Contains(refused.stderr, `run "alter table public.lent owner to `) {
			t.Errorf("%v", refused)
		}
	})

	t.Run("an empty database, and then a role that owns no table", func(t *testing.T) {
		db := pg.OwnedDatabase(t, realpg.OwnedOptions{Replication: true})
		s, path, _, cfg := propose(t, db)
		s.start(t, path)
		env := map[string]string{"RINGSIDE_TOKEN": string(cfg.Admin.Token)}
		await := func(command string, parts ...string) {
			t.Helper()
			rig.Eventually(t, func() error {
				got := ringside(t, env, append(strings.Fields(command), "--admin", s.admin)...)
				if !rig.ContainsAll(got.stdout, parts...) {
					return fmt.Errorf("want %q: %v", parts, got)
				}
				return nil
			})
		}
		await("status --json", `"warning_details":[]`)
		runSQL(t, db.SuperuserDSN, "create table feeds (n int)")
		await("status", "no result is cached", "public.feeds", "may not put a trigger")
		runSQL(t, db.SuperuserDSN, "alter table feeds owner to "+db.Owner)
		await("table list --wait", "public.feeds", "  cached")
		await("status --json", `"warning_details":[]`)
	})

	t.Run("a role that owns no table", func(t *testing.T) {
		db := pg.OwnedDatabase(t, realpg.OwnedOptions{Replication: true})
		runSQL(t, db.SuperuserDSN, "create table feeds (n int); alter table feeds owner to "+db.Other)
		_, path, got, _ := propose(t, db)
		wantSaid(t, got.stderr, "warning: no result can be cached")
		cure := fmt.Sprintf("grant %s to %s;", db.Other, db.Owner)
		wantSaid(t, ringside(t, nil, "doctor", "-c", path).stdout, "owns none of the tables", cure)
		runSQL(t, db.SuperuserDSN, cure)
		cured := ringside(t, nil, "doctor", "-c", path)
		for _, unwanted := range []string{"owns none", "max_prepared_transactions", "session_replication_role"} {
			if strings.Contains(cured.stdout, unwanted) {
				t.Errorf("%s: %v", unwanted, cured)
			}
		}
	})

	t.Run("not followed", func(t *testing.T) {
		_, _, got, cfg := propose(t, withTables(t, pg.OwnedDatabase(t, realpg.OwnedOptions{})))
		if p := cfg.Postgres; p.CacheNewTables || len(p.CachedTables) > 0 || p.ResultTTL != 10*time.Minute {
			t.Errorf("%v", got)
		}
		wantSaid(t, got.stderr, "replication;", "ringside table cache --all --follow --wait -c ringside.yaml")
	})
}
