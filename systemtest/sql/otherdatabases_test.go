package sql

import (
	"fmt"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// The steps share one cluster, and the last one stops its sidecar.
func TestOtherDatabasesOfTheHomeServer(t *testing.T) {
	t.Parallel()
	c := startServers(t, plan{
		maxConnections: 12, settings: map[string]string{"max_connections": "30"},
		endpoint: []string{"max_other_clients: 3"},
	}, 1)
	server := fmt.Sprintf("127.0.0.1:%d", c.shards[0].Port())
	admin := connect(t, dsn(server, "postgres", "postgres"))
	admin.exec("alter role app createdb")
	admin.exec("create database catalog")
	c.Plan.Catalog = dsn(server, "ringside", "catalog")
	c.Plan.SQL[1] = "database: shop" // so the shard's own name, app, is that of another database
	c.Add().MustStart()
	port := func(database string) string { return dsn(c.First().Postgres, "app", database) }
	const sessions = "select count(*) from pg_stat_activity where datname = 'shop_test' and usename is not null"
	owner := connect(t, port("postgres"))
	owner.exec("create database shop_test")

	t.Run("as on the server", func(t *testing.T) {
		run := func(p *play) {
			p.t, p.names = t, strings.NewReplacer()
			a := p.client("options=-c%20search_path%3Da,%5C%20b", "TimeZone=Asia/Tokyo")
			a.query("select current_user, current_database()", "show search_path", "reset all; show timezone",
				"create temp table t (n int)", "begin", "select 1 / 0", "rollback", "listen c; notify c, 'own'",
				"select repeat('x', 100000) from generate_series(1, 3)", "discard all")
			a.execute("show application_name")
			a.w.drop()
			admin.await("0", sessions)
		}
		oracle := &play{dsn: dsn(server, "app", "shop_test")}
		run(oracle)
		run(&play{dsn: port("shop_test"), want: oracle.answers})
	})

	t.Run("refusals", func(t *testing.T) {
		rig.Must(t, loginRefused(port("postgres")+"&password=wrong", "28P01", `for user "app"`)) // the server trusts it
		rig.Must(t, loginRefused(dsn(c.First().Postgres, "postgres", "postgres"), "28P01", `for user "postgres"`))
		rig.Must(t, loginRefused(port("absent"), "3D000", `database "absent" does not exist`))
		rig.Must(t, loginRefused(port("app"), "42501", "is a shard or a catalog"))
		rig.Must(t, loginRefused(port("catalog"), "42501", "is a shard or a catalog"))
		rig.Must(t, loginRefused(port("postgres")+"&options=--replication%3Ddatabase", "42704", "replication"))
		admin.exec("revoke connect on database shop_test from public")
		rig.Must(t, loginRefused(dsn(c.First().Postgres, "other", "shop_test"), "42501", "permission denied"))
		connect(t, port("shop/s1")).want("app", "select current_database()")
	})

	t.Run("a copy of the schema is no shard", func(t *testing.T) {
		a := connect(t, port("shop_test"))
		a.exec("create schema ringside; create table ringside.view (shard text)")
		rig.Must(t, tryLogin(port("shop_test")))
	})

	t.Run("cancel, and a client that leaves", func(t *testing.T) {
		admin.await("0", sessions)
		w := dial(t, port("shop_test"))
		sleep := func() {
			w.send(msgQuery("select pg_sleep(600)"))
			admin.await("PgSleep", "select wait_event from pg_stat_activity where pid = $1", w.PID)
		}
		sleep()
		w.cancel()
		rig.Must(t, differ("the cancelled statement", w.until("Ready"), "Columns(pg_sleep:2278) Error(57014) Ready(I)"))
		sleep()
		w.drop()
		admin.await("0", sessions)
		owner.exec("drop database shop_test")
	})

	t.Run("the server keeps room for the cluster", func(t *testing.T) {
		for admin.exec("select sum(numbackends) < 24 from pg_stat_database") == "t" {
			connect(t, dsn(server, "postgres", "postgres"))
		}
		rig.Must(t, loginRefused(port("postgres"), "53300", "reserved for the cluster"))
	})

	t.Run("max_other_clients, and a stop", func(t *testing.T) {
		admin.await("2", "select count(*) from pg_stat_activity where datname = 'postgres' and usename is not null")
		idle, leaving := dial(t, port("template1")), dial(t, port("template1"))
		rig.Must(t, loginRefused(port("postgres"), "53300", "max_other_clients"))
		leaving.send(msgQuery("select pg_sleep(600)")) // so its session outlasts it
		admin.await("PgSleep", "select wait_event from pg_stat_activity where pid = $1", leaving.PID)
		leaving.drop()
		busy := dial(t, port("template1"))
		busy.send(msgQuery("do $$ begin perform pg_sleep(600); end $$"))
		admin.await("PgSleep", "select wait_event from pg_stat_activity where pid = $1", busy.PID)
		c.For(t).First().MustStop()
		for _, w := range []*wire{idle, busy} {
			rig.Must(t, differ("after the stop", w.until("Ready"), "Fatal(57P01) Closed"))
		}
		admin.await("", "select pid from pg_stat_activity where datname = 'template1' and usename = 'app'")
	})
}
