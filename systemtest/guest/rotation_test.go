package guest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/internal/local/realpg"
	"ringside/internal/rig"
)

const (
	reloaded = `msg="configuration reloaded"`
	rejected = `msg="reload failed`
)

// awaitLine does something, and waits until the sidecar has logged one more line with all of the texts.
func (s *sidecar) awaitLine(do func(), texts ...string) {
	s.c.t.Helper()
	before := len(s.Printed())
	do()
	rig.Await(s.c.t, fmt.Sprintf("%s logs %q", s.Name, texts), func() bool {
		for line := range strings.Lines(s.Printed()[before:]) {
			if rig.ContainsAll(line, texts...) {
				return true
			}
		}
		return false
	})
}

// The secrets are files that change before the servers do, and no sidecar gets a signal.
func TestPasswordsChangeWithTheirFiles(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := prepare(t, plan{schema: usersAndItems, keyspaces: []string{userNames}, ownServer: true})
	a1, db, dir := c.first(), c.databases[0], t.TempDir()
	secret := func(file, text string) { rig.Must(t, os.WriteFile(file, []byte(text), 0o600)) }
	dsnFile, cacheFile := filepath.Join(dir, "dsn"), filepath.Join(dir, "cache")
	cache := redis.NewClient(&redis.Options{Addr: c.Plan.Caches[0].Addr, PoolSize: 1})
	defer cache.Close()
	db.requirePassword(c.server, "first-secret")
	rig.Must(t, cache.ConfigSet(t.Context(), "requirepass", "first-secret").Err())
	secret(dsnFile, db.withPassword("first-secret"))
	secret(cacheFile, "first-secret")
	c.Plan.Catalog, c.Plan.Shards[0].DSN = "file:"+dsnFile, "file:"+dsnFile
	c.Plan.Config += fmt.Sprintf("default_cache: { password: %q }\n", "file:"+cacheFile)
	a1.MustStart()
	a1.Want("OK", "SET", "user:1", "Ada")

	a1.awaitLine(func() { secret(dsnFile, db.withPassword("second-secret")) }, rejected, "catalog.dsn does not work")
	a1.Run("status").Succeeds("has not applied its configuration", "shards[0].dsn does not work")
	a1.Want("OK", "SET", "user:1", "Grace")
	admin := rig.Connect(t, c.server.AdminDSN())
	run := func(sql string) {
		_, err := admin.Exec(t.Context(), sql)
		rig.Must(t, err)
	}
	stopWriting := rig.Background(t, 0, func() { // over the session that is open, which the reload must leave alone
		if reply := a1.Try("SET", "user:2", "Alan"); reply != "OK" {
			t.Errorf("a write during the change of the password: %s", reply)
		}
	})
	const sessions = `select count(*) from pg_stat_activity where application_name = 'ringside' and backend_start < $1`
	var changed time.Time
	var kept int
	rig.Must(t, admin.QueryRow(t.Context(), `select now()`).Scan(&changed))
	a1.awaitLine(func() { run("alter role " + db.Owner + " password 'second-secret'") }, reloaded, "catalog.dsn shards[0].dsn")
	c.awaitFollowing()
	stopWriting()
	if err := admin.QueryRow(t.Context(), sessions, changed).Scan(&kept); err != nil || kept == 0 {
		t.Errorf("%d sessions have outlasted the change of the password: %v", kept, err)
	}

	a1.awaitLine(func() { secret(cacheFile, "second-secret") }, rejected, "cache server c1 does not work")
	a1.awaitLine(func() { rig.Must(t, cache.ConfigSet(t.Context(), "requirepass", "second-secret").Err()) }, reloaded)
	if n := strings.Count(a1.Printed(), rejected); n != 2 {
		t.Errorf("two rejections were logged %d times", n)
	}
	a1.awaitLine(func() { secret(filepath.Join(c.Dir, "token"), "second-secret") }, reloaded, "admin.token")
	a1.Run("shard", "set", "s1", "--max-connections", "20").Fails()
	c.Token = "second-secret"

	// Only new connections show that every part has the new passwords.
	run("select pg_terminate_backend(pid, 10000) from pg_stat_activity where usename = '" + db.Owner + "'")
	rig.Must(t, cache.Do(t.Context(), "CLIENT", "KILL", "TYPE", "normal").Err())
	db.DSN = db.withPassword("second-secret")
	c.awaitFollowing()
	a1.MustRun("shard", "set", "s1", "--max-connections", "20")
	rig.Eventually(t, func() error { return a1.cached("user:1") })
	db.exec(`update users set name = 'Edsger'`)
	a1.AwaitReply("Edsger", "GET", "user:1")
	a1.Want("OK", "SET", "plain", "x")
	rig.Eventually(t, func() error { return a1.Run("status").Err() })
	if strings.Contains(a1.Printed(), "-secret") {
		t.Error("a password was logged")
	}
}

// One wrong file takes no shard away, and leads no sidecar to another database.
func TestAnAddressChangesOnlyToTheSameDatabase(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := prepare(t, plan{schema: usersAndItems, keyspaces: []string{userNames}, shards: 2, spares: 1, ownServer: true})
	a1, s1, s2, blank := c.first(), c.databases[0], c.databases[1], c.databases[2]
	former, dsn := rig.RelayDSN(t, s1.DSN, nil)
	c.Plan.Catalog, c.Plan.Shards[0].DSN = dsn, dsn
	a1.MustStart()
	for _, key := range numbered("user", 20) {
		a1.Want("OK", "SET", key, "old")
	}
	closed, nowhere := rig.RelayDSN(t, s1.DSN, nil)
	closed.Refuse()
	clone := cloneOf(t, c.server, s1.DSN)

	try := func(catalog, shard string, texts ...string) {
		t.Helper()
		c.Plan.Catalog, c.Plan.Shards[0].DSN = catalog, shard
		a1.awaitLine(func() { rig.Must(t, a1.Reload()) }, texts...)
	}
	try(dsn, nowhere, rejected, "shards[0].dsn does not work")
	try(dsn, s2.DSN+"&connect_timeout=9", rejected, "its database is shard s2")
	try(dsn, blank.DSN, rejected, "its database is no shard")
	try(dsn, clone, rejected, "shards[0].dsn leads to a copy")
	try(clone, dsn, rejected, "catalog.dsn leads to a copy")
	try(blank.DSN, dsn, rejected, "holds no catalog")
	if installed := blank.query(`select (to_regnamespace('ringside') is not null)::text`); installed != "false" {
		t.Error("a rejected file has left the schema ringside in a database")
	}
	a1.Run("status").Fails("has not applied its configuration")

	try(s1.DSN, s1.DSN, reloaded)
	former.Refuse()
	c.awaitFollowing()
	for _, key := range numbered("user", 20) {
		a1.Want("OK", "SET", key, "new")
	}
	a1.MustRun("table", "shard", "users", "--by", "id", "--wait")
	a1.MustRun("move", "start", "--to", "s2", "--vnodes", "0-30000", "--wait")
	for _, key := range numbered("user", 20) {
		a1.Want("new", "GET", key)
	}
	rig.Eventually(t, func() error { return a1.Run("status").Err() })
}

// cloneOf returns dsn with the address of a copy of its server that takes writes.
func cloneOf(t *testing.T, server *realpg.Server, dsn string) string {
	t.Helper()
	clone := server.Standby(t)
	_, err := rig.Connect(t, clone.AdminDSN()).Exec(t.Context(), "select pg_promote()")
	rig.Must(t, err)
	return strings.Replace(dsn, fmt.Sprintf(":%d/", server.Port()), fmt.Sprintf(":%d/", clone.Port()), 1)
}
