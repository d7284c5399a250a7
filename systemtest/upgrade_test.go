package systemtest

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"
)

// Guards P6: a sidecar that has to upgrade a shard's schema while a backup runs there holds up nobody, says what it waits for, and is ready when that has ended.
func TestAnUpgradeWaitsForABackup(t *testing.T) {
	c := shared(t)
	a1 := c.Sidecars[0]
	const key = "user:3602"
	dsn := c.shard(t, lookup(t, a1, key).Shard).DSN()
	operator, backup := sql(t, dsn), sql(t, dsn)
	const versionSQL = "select max(version)::text from ringside.schema_version"
	version := query(t, operator, versionSQL)
	execute(t, operator, "update ringside.schema_version set version = 1")
	execute(t, backup, "begin")
	execute(t, backup, "lock table ringside.view, ringside.owner in access share mode")

	s := c.NewSidecar("a7", 7)
	p := start(t, "serve", "-c", configFile(t, s.Config()))
	who, w := fmt.Sprintf("process %d", backup.PgConn().PID()), dial(t, a1.Redis)
	eventually(t, time.Minute, "it has said twice that it waits for "+who, func() bool {
		if n := query(t, operator, "select count(*)::text from pg_locks where relation = 'ringside.view'::regclass and not granted"); n != "0" {
			t.Fatalf("%s are queued for the view", n)
		}
		return strings.Count(p.Output(), who) >= 2
	})
	if got := w.patiently(t, "HSET", key, "name", "during a backup"); got != ":0" {
		t.Errorf("a write meanwhile: %s", got)
	}
	if _, err := tryGet(s, "/readyz"); err == nil {
		t.Error("it is ready with the former schema")
	}

	execute(t, backup, "commit")
	eventually(t, time.Minute, s.Name+" is ready", func() bool {
		_, err := tryGet(s, "/readyz")
		return err == nil
	})
	if got := query(t, operator, versionSQL); got != version {
		t.Errorf("the schema is of version %s, want %s", got, version)
	}
	if got := dial(t, s.Redis).patiently(t, "HGET", key, "name"); got != "during a backup" {
		t.Errorf("the row through it: %s", got)
	}
	if err := p.Signal(syscall.SIGTERM); err != nil { // so that the others know
		t.Fatal(err)
	}
	exit(t, p, time.Minute)
}
