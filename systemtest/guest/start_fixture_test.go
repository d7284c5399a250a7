package guest

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/local/realredis"
	"ringside/internal/rig"
)

// noSuchName does not resolve. It is malformed, so no name server is asked.
const noSuchName = "no..name"

// A podCluster has default settings and two running sidecars, beside which new pods start during a fault.
type podCluster struct {
	*cluster
	caches  []*realredis.Server
	relay   *rig.Relay // to the database; nil without a catalog
	dsn     string     // through the relay, after a first host that does not resolve
	running []*rig.Sidecar
	pods    int
}

func startPodCluster(t testing.TB, catalog bool) *podCluster {
	c := &podCluster{cluster: &cluster{t: t}, caches: []*realredis.Server{rig.Redis(t), rig.Redis(t)}}
	p := rig.Plan{Caches: []rig.Cache{{Addr: c.caches[0].Addr()}, {Addr: c.caches[1].Addr()}}}
	if catalog {
		c.cluster = prepare(t, plan{schema: usersAndItems, ownServer: true})
		db := c.databases[0]
		db.exec(`insert into users values (1, 'Ada'); grant select on users to ` + db.Other)
		var dsn string
		c.relay, dsn = rig.RelayDSN(t, db.withPassword("old"), nil)
		_, port, _ := net.SplitHostPort(c.relay.Addr())
		c.dsn = strings.Replace(dsn, "@", "@"+noSuchName+":"+port+",", 1)
		p.Catalog, p.Shards, p.Keyspaces = c.dsn, []rig.Shard{{DSN: c.dsn, MaxConnections: 32}}, []string{userNames}
	}
	c.Cluster = rig.Start(t, p, 2)
	c.running = c.Sidecars
	c.AwaitMembers()
	c.First().Want("OK", "SET", "job", "kept")
	return c
}

// useDSN changes the files of the sidecars that start or reload from now on.
func (c *podCluster) useDSN(dsn string) { c.Plan.Catalog, c.Plan.Shards[0].DSN = dsn, dsn }

// A pod is a sidecar without saved state.
type pod struct {
	*rig.Sidecar
	sql      string // the DSN of its SQL port; empty: it has none
	launched time.Time
}

// launch starts a pod. The seeds of one that is alone lead to no sidecar.
func (c *podCluster) launch(sql, alone bool) *pod {
	c.pods++
	p := &pod{Sidecar: c.AddNamed(fmt.Sprint("new", c.pods))}
	for _, s := range c.Sidecars[:len(c.Sidecars)-1] {
		s.Join = s.Join[:len(s.Join)-1] // a reload would refuse the further seed
	}
	if p.Join = []string{c.running[0].Gossip, c.running[1].Gossip}; alone {
		p.Join = []string{c.NewSidecar("absent", 99).Gossip}
	}
	if sql {
		db := c.databases[0]
		p.Extra += fmt.Sprintf("postgres: { listen: %q, users: [{ name: %s, password: secret }] }\n", p.Postgres, db.Other)
		p.sql = fmt.Sprintf("postgres://%s:secret@%s/%s", db.Other, p.Postgres, db.Name)
	}
	p.launched = time.Now()
	rig.Must(c.t, p.Launch())
	return p
}

// awaitReady returns how long after its launch the pod was ready.
func (c *podCluster) awaitReady(p *pod) time.Duration {
	c.t.Helper()
	rig.Must(c.t, p.AwaitReady(c.t.Context()))
	return time.Since(p.launched)
}

// awaitUnready waits until the readiness probe, the log and status all give the cause.
func (c *podCluster) awaitUnready(p *pod, cause ...string) {
	c.t.Helper()
	rig.Eventually(c.t, func() error {
		page, err := p.TryPage("/readyz")
		if !p.Running() || err == nil {
			c.t.Fatalf("%s has ended, or is ready: %v", p.Name, p.Err())
		}
		if !rig.ContainsAll(page, cause...) || !rig.ContainsAll(p.Printed(), cause...) {
			return fmt.Errorf("want %q in the log and in /readyz: %w", cause, err)
		}
		return nil
	})
	if status := p.Run("status"); status.Code != 1 || !rig.ContainsAll(status.Stdout, cause...) {
		c.t.Errorf("want %q in status: %+v", cause, status)
	}
	p.Page("/healthz")
}

// awaitAll waits until the pod serves plain keys, and with a catalog rows and SQL.
func (c *podCluster) awaitAll(p *pod, keys ...string) {
	c.t.Helper()
	rig.Eventually(c.t, func() error {
		if _, err := p.TryPage("/readyz"); err != nil {
			return err
		}
		for _, key := range keys {
			if reply := p.Try("SET", key, "Ada"); reply != "OK" {
				return fmt.Errorf("SET %s through %s: %s", key, p.Name, reply)
			}
		}
		return p.trySQL(c.t.Context())
	})
}

func (p *pod) trySQL(ctx context.Context) error {
	if p.sql == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, rig.Limit)
	defer cancel()
	conn, err := pgx.Connect(ctx, p.sql)
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	var name string
	return conn.QueryRow(ctx, "select name from users where id = 1").Scan(&name)
}

// A startFault is something that a new pod meets.
type startFault struct {
	name string
	// begin returns the cure, which is given the new pods.
	begin func(c *podCluster) (cure func(pods []*pod))
	// meanwhile has keys with the beginnings of their replies.
	meanwhile map[string]string
	// problem is what status says meanwhile; empty: it is not checked.
	problem string
	// cause is what a pod that is alone says; empty: it is ready all the same.
	cause string
}

var withoutDatabase = map[string]string{"job": "kept", "user:1": "-SHARDDOWN s1"}

// startFaults are those of a cluster with a catalog. The running sidecars keep the old password, so that one is last.
var startFaults = []startFault{
	{"stopped", func(c *podCluster) func([]*pod) {
		rig.Must(c.t, c.server.Kill())
		c.relay.Refuse()
		return func([]*pod) {
			rig.Must(c.t, c.server.Restart(c.t.Context()))
			c.relay.Heal()
		}
	}, withoutDatabase, "shard s1", "the catalog cannot be asked"},
	{"silent", func(c *podCluster) func([]*pod) {
		c.relay.Hold(rig.ToServer, rig.ToClient)
		return func([]*pod) { c.relay.Heal() }
	}, withoutDatabase, "shard s1", "deadline exceeded"},
	{"nameless", func(c *podCluster) func([]*pod) {
		c.useDSN(strings.Replace(c.dsn, ","+c.relay.Addr(), "", 1))
		return func(pods []*pod) {
			c.useDSN(c.dsn)
			for _, p := range pods {
				rig.Must(c.t, p.Reload())
			}
		}
	}, withoutDatabase, "shard s1", "no such host"},
	{"no-table", func(c *podCluster) func([]*pod) {
		c.Plan.Keyspaces = []string{userNames, keyspace("order", "order:{id:int}", "orders", "value: name")}
		return func([]*pod) { c.exec(`create table orders (like users including all)`) }
	}, map[string]string{"job": "kept", "user:1": "Ada", "order:1": "-BADROW"}, "keyspace order cannot use", ""},
	{"caches-down", killCaches, map[string]string{"job": "-CACHEDOWN", "user:1": "Ada"}, "", ""},
	{"caches-silent", pauseCaches, map[string]string{"user:1": "Ada"}, "", ""},
	{"password", func(c *podCluster) func([]*pod) {
		db := c.databases[0]
		db.requirePassword(c.server, "old")
		c.useDSN(strings.Replace(c.dsn, ":old@", ":new@", 1))
		return func([]*pod) {
			_, err := rig.Connect(c.t, c.server.AdminDSN()).Exec(c.t.Context(), "alter role "+db.Owner+" password 'new'")
			rig.Must(c.t, err)
		}
	}, map[string]string{"user:1": "-SHARDDOWN s1"}, "shard s1", "password authentication failed"},
}

// cacheFaults are those of a cluster without a catalog.
var cacheFaults = []startFault{
	{"caches-down", killCaches, map[string]string{"job": "-CACHEDOWN"}, "", "no cache server of the file can be used"},
	{"caches-silent", pauseCaches, nil, "", "no cache server of the file can be used"},
}

func killCaches(c *podCluster) func([]*pod) {
	return c.onCaches((*realredis.Server).Kill, func(s *realredis.Server) error { return s.Restart(c.t.Context()) })
}

func pauseCaches(c *podCluster) func([]*pod) {
	return c.onCaches((*realredis.Server).Pause, (*realredis.Server).Resume)
}

func (c *podCluster) onCaches(fault, cure func(*realredis.Server) error) func([]*pod) {
	for _, s := range c.caches {
		rig.Must(c.t, fault(s))
	}
	return func([]*pod) {
		for _, s := range c.caches {
			rig.Must(c.t, cure(s))
		}
	}
}

// meet starts a pod beside the running sidecars. It returns how long the pod took to be ready, and how long it took
// after the cure to serve everything. With a catalog a second pod is alone, and the second time covers it too.
func (c *podCluster) meet(f startFault, sql bool) (ready, cured time.Duration) {
	c.t.Helper()
	cure := f.begin(c)
	beside := c.launch(sql, false)
	ready = c.awaitReady(beside)
	for key, want := range f.meanwhile {
		if got := beside.Try("GET", key); !strings.HasPrefix(got, want) {
			c.t.Errorf("%s: GET %s gives %s, want %s", f.name, key, got, want)
		}
	}
	if f.problem != "" {
		rig.Await(c.t, "status says: "+f.problem, func() bool { return strings.Contains(beside.Page("/status"), f.problem) })
	}
	pods := []*pod{beside}
	if c.Plan.Catalog != "" { // otherwise it could not follow the changes of the running sidecars
		pods = append(pods, c.launchAlone(f, sql))
	}
	cure(pods)
	return ready, c.finish(pods...)
}

// launchAlone returns a pod that reaches no other sidecar, once it is ready or has said why not.
func (c *podCluster) launchAlone(f startFault, sql bool) *pod {
	c.t.Helper()
	p := c.launch(sql, true)
	if f.cause == "" {
		c.awaitReady(p)
	} else {
		c.awaitUnready(p, f.cause)
	}
	return p
}

// finish returns how long the pods took to serve everything, and stops them.
func (c *podCluster) finish(pods ...*pod) time.Duration {
	c.t.Helper()
	keys := []string{"plain"}
	for _, ks := range c.Plan.Keyspaces {
		name, _, _ := strings.Cut(strings.TrimPrefix(ks, "{ name: "), ",")
		keys = append(keys, name+":1")
	}
	began := time.Now()
	for _, p := range pods {
		c.awaitAll(p, keys...)
	}
	took := time.Since(began)
	for _, p := range pods {
		p.MustStop()
	}
	return took
}
