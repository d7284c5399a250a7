package compat

import (
	"path/filepath"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// Guards P9 for what a release has stored, which has no record of addresses: its dump is a copy, and its own database
// under a new address is none.
func TestADumpOfAReleasesClusterIsACopy(t *testing.T) {
	rig.Soak(t)
	forEachRelease(t, releases, func(t *testing.T, release, present *build) {
		server := rig.Postgres(t)
		newSidecar := func(b *build, redis string, dsns ...string) *rig.Sidecar {
			return rig.NewCluster(t, rig.Plan{
				Program: b.binary, Caches: []rig.Cache{{Addr: redis}}, Limits: rig.PatientShards(),
				Catalog: dsns[0], Shards: []rig.Shard{{DSN: dsns[0]}, {DSN: dsns[1]}},
				Keyspaces: []string{`{ name: user, pattern: "user:{id:int}", table: users, value: name, ttl: 10m }`},
			}).Add()
		}
		var own, aliases, copies []string
		for range 2 {
			dsn := server.Database(t)
			_, err := rig.Connect(t, dsn).Exec(t.Context(), `create table users (id bigint primary key, name text)`)
			rig.Must(t, err)
			_, alias := rig.RelayDSN(t, dsn, nil)
			own, aliases, copies = append(own, dsn), append(aliases, alias), append(copies, server.Database(t))
		}
		redis := rig.Redis(t).Addr()
		production := newSidecar(release, redis, own...).MustStart()
		awaitServers(t, production)
		keys := strings.Fields("user:1 user:2 user:3 user:4 user:5 user:6 user:7 user:8")
		for _, key := range keys {
			production.Want("OK", "SET", key, "production")
		}
		for i, dsn := range own {
			file := filepath.Join(t.TempDir(), "dump.sql")
			rig.Command{}.Run(t, server.Program(t, "pg_dump"), "-f", file, dsn).Succeeds()
			rig.Command{}.Run(t, server.Program(t, "psql"), "-Xq", "-v", "ON_ERROR_STOP=1", "-f", file, copies[i]).Succeeds()
		}

		staging := newSidecar(present, rig.Redis(t).Addr(), copies...)
		for _, s := range []*rig.Sidecar{staging, newSidecar(present, redis, copies...)} {
			if err := s.Start(t.Context()); err == nil || !strings.Contains(s.Output(), "ringside cluster fork") {
				t.Fatalf("the start on a copy gave %v", err)
			}
		}
		present.run(t, nil, "cluster", "fork", "-c", staging.ConfigFile, "--yes").Succeeds()
		staging.MustStart()
		pod := newSidecar(present, rig.Redis(t).Addr(), aliases...).MustStart()
		for _, key := range keys {
			staging.Want("production", "GET", key)
			staging.Want("OK", "SET", key, "staging")
			pod.Want("production", "GET", key)
		}
	})
}
