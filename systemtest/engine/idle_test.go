package engine

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/rig"
	"ringside/internal/wait"
)

// BenchmarkIdlePodsOnADefaultServer guards P6. The pods have what `ringside init --sql` writes, a keyspace too, and no
// pooler. They share this process, so that one machine can run them. A collection of its heap holds up all
// of them, so their timeouts are long.
func BenchmarkIdlePodsOnADefaultServer(b *testing.B) {
	const pods, surge = 200, 5
	// busy is how many of them serve afterwards. A first statement of each would be more than one machine can do.
	const busy = 20
	// mostAtRest is two sessions of each poller, on the shard and the catalog, and a few of the WAL reader and of
	// upkeep.
	const mostAtRest = 2*wait.Pollers + 6
	server := rig.OwnPostgres(b, map[string]string{"max_connections": "100"})
	admin := rig.Connect(b, server.DSN())
	_, err := admin.Exec(b.Context(), `create role app login; alter database app owner to app; set role app;
		create table users (id bigint primary key, name text); reset role`)
	rig.Must(b, err)
	c := rig.NewCluster(b, rig.Plan{
		InProcess: serve, Caches: []rig.Cache{{Addr: rig.Redis(b).Addr()}},
		Catalog: server.DSN(), Shards: []rig.Shard{{DSN: server.DSN(), MaxConnections: 79}},
		Keyspaces: []string{`{ name: user, pattern: "user:{id:int}", table: users, sharded: false, value: name, ttl: 10m }`},
		SQL: []string{
			"database: app", "users: [{ name: app, password: sesame }]", "cached_tables: [users]", "query_wait: 60s",
		},
		Limits: rig.Patient(),
	})

	began := time.Now()
	c.AddNamed("pod-000").MustStart()
	for len(c.Sidecars) < pods {
		launchPods(b, c, min(surge, pods-len(c.Sidecars)))
	}
	c.AwaitMembers()
	b.Logf("%d pods are ready after %v", pods, time.Since(began).Round(time.Second))
	var applications []*pgx.Conn
	for _, pod := range c.Sidecars {
		applications = append(applications, rig.Connect(b, sqlPort(pod)))
	}

	closed := rig.Within(b, rig.Limit, "the sessions of the start close", func() bool {
		return slices.Max(sampleSessions(b, admin, time.Second)) <= mostAtRest
	})
	b.Logf("the sessions of the start have closed after %v", closed.Round(time.Second))
	sessions := sampleSessions(b, admin, 15*time.Second)
	median := sessions[len(sessions)/2]
	b.Logf("at rest the server has %d sessions, and at most %d", median, slices.Max(sessions))
	b.ReportMetric(float64(median), "sessions")
	if median > mostAtRest {
		b.Errorf("that is more than %d", mostAtRest)
	}
	c.First().MustRun("status")

	began = time.Now()
	for id, pod := range c.Sidecars {
		pod.Page("/readyz")
		if id%(pods/busy) != 0 {
			continue
		}
		key := fmt.Sprint("user:", id)
		pod.Want("OK", "SET", key, "Ada")
		pod.Want("Ada", "GET", key)
		_, err := applications[id].Exec(b.Context(), "update users set name = 'Grace' where id = $1", id)
		rig.Must(b, err)
		var name string
		rig.Must(b, applications[id].QueryRow(b.Context(), "select name from users where id = $1", id).Scan(&name))
		if name != "Grace" {
			b.Errorf("%s reads %q after its write", pod.Name, name)
		}
	}
	b.Logf("%d have served a write and a read on both ports, in %v on average", busy, time.Since(began)/busy)
}

// launchPods starts n pods at once, as a deployment does, and returns when they are ready.
func launchPods(b *testing.B, c *rig.Cluster, n int) {
	const seeds = 3
	before := len(c.Sidecars)
	for range n {
		pod := c.AddNamed(fmt.Sprintf("pod-%03d", len(c.Sidecars)))
		pod.Join = pod.Join[:min(len(pod.Join), seeds)]
		rig.Must(b, pod.Launch())
	}
	for _, pod := range c.Sidecars[before:] {
		rig.Must(b, pod.AwaitReady(b.Context()))
	}
}

// sampleSessions counts the server's other sessions again and again, and returns the counts in ascending order.
func sampleSessions(b *testing.B, admin *pgx.Conn, window time.Duration) (counts []int) {
	const sql = `select count(*) from pg_stat_activity where backend_type = 'client backend' and pid <> pg_backend_pid()`
	for end := time.Now().Add(window); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		var n int
		rig.Must(b, admin.QueryRow(b.Context(), sql).Scan(&n))
		counts = append(counts, n)
	}
	slices.Sort(counts)
	return counts
}
