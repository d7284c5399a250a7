package systemtest

import (
	"fmt"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// Guards P6: a sidecar that has to upgrade a shard's schema while a backup runs there holds up nobody, says what it waits for, and is ready when that has ended.
func TestAnUpgradeWaitsForABackup(t *testing.T) {
	c := shared(t)
	a1 := c.Sidecars[0]
	const key = "user:3602"
	dsn := c.shard(t, lookup(t, a1, key).Shard).DSN()
	operator, backup := rig.Connect(t, dsn), rig.Connect(t, dsn)
	const versionSQL = "select max(version)::text from ringside.schema_version"
	version := query(t, operator, versionSQL)
	execute(t, operator, "update ringside.schema_version set version = 1")
	execute(t, backup, "begin")
	execute(t, backup, "lock table ringside.view, ringside.owner in access share mode")

	s := c.extra(t)
	rig.Must(t, s.Launch())
	who, w := fmt.Sprintf("process %d", backup.PgConn().PID()), dial(t, a1.Redis)
	rig.Await(t, "it has said twice that it waits for "+who, func() bool {
		if n := query(t, operator, "select count(*)::text from pg_locks where relation = 'ringside.view'::regclass and not granted"); n != "0" {
			t.Fatalf("%s are queued for the view", n)
		}
		return strings.Count(s.Printed(), who) >= 2
	})
	if got := w.do(t, "HSET", key, "name", "during a backup"); got != ":0" {
		t.Errorf("a write meanwhile: %s", got)
	}
	if _, err := s.TryPage("/readyz"); err == nil {
		t.Error("it is ready with the former schema")
	}

	execute(t, backup, "commit")
	rig.Must(t, s.AwaitReady(t.Context()))
	if got := query(t, operator, versionSQL); got != version {
		t.Errorf("the schema is of version %s, want %s", got, version)
	}
	if got := dial(t, s.Redis).do(t, "HGET", key, "name"); got != "during a backup" {
		t.Errorf("the row through it: %s", got)
	}
}
