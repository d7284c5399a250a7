package compat

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"ringside/internal/rig"
)

// A tour uses everything that a cluster offers an operator, and notes what it meets. It knows which requests are
// valid, but nothing of what their answers should have.
type tour struct {
	routes, fields, metrics, functions set

	build   *build
	cluster *cluster
	sidecar *rig.Sidecar
}

// makeTour tours a new cluster of a build, and uses what a release offers.
func makeTour(t *testing.T, release, b *build, paths []string) *tour {
	c, a1 := newClusterFor(t, release.release, b, true)
	r := &tour{routes: set{}, fields: set{}, metrics: set{}, build: b, cluster: c, sidecar: a1}
	a2 := c.add(t, b) // some metrics of gossip appear with the first message
	settle(t, a1, a2)
	r.restartWithAllOptions(t)
	settle(t, a1, a2)
	c.data(1, "tour", 10).write(t, a1)
	r.changeCaches(t)
	r.changeShards(t)
	if c.format >= 2 {
		r.useFormat2(t)
		r.runDiagnoses(t)
	}
	if c.format >= 3 {
		r.useFormat3(t)
	}
	if c.format >= 4 {
		r.useFormat4(t)
	}
	r.fillLists(t)
	r.readRoutes(t, paths)
	r.runCommands(t)
	r.awaitMetrics(t, release)
	r.functions = sqlFunctions(t, c)
	return r
}

// restartWithAllOptions turns on what has routes, fields or metrics of its own: profiles and a replica.
func (r *tour) restartWithAllOptions(t *testing.T) {
	shard := r.cluster.Shards[1]
	stop(t, r.sidecar)
	r.sidecar.Pprof, shard.Replica = true, shard.Standby(t)
	r.cluster.start(t, r.build, r.sidecar)
}

func routeOf(path string, status int) string { return fmt.Sprintf("GET %s answers %d", path, status) }

// readRoutes gets every path. Those for changes answer 405, which shows the fields of an error.
func (r *tour) readRoutes(t *testing.T, paths []string) {
	queries := map[string]string{
		"/ring/lookup":  "?key=user:1",
		"/ring/preview": "?add=c9",
		"/moves/plan":   "?vnodes=0-65535&to=s1",
	}
	for _, path := range paths {
		status, answer, err := request(r.sidecar, http.MethodGet, path+queries[path], "", "")
		if err != nil || status == http.StatusServiceUnavailable {
			t.Fatalf("GET %s: %d %s (%v)", path, status, answer, err)
		}
		r.routes[routeOf(path, status)] = true
		addPaths(t, r.fields, "GET "+path+" ", answer)
	}
}

// read notes the fields of one route.
func (r *tour) read(t *testing.T, path string) string {
	answer := r.sidecar.Page(path)
	addPaths(t, r.fields, "GET "+path+" ", answer)
	return answer
}

// post makes a change once the one before has ended on all sidecars. A sidecar of the first release crashes if a shard
// goes while it is fetching an earlier topology.
func (r *tour) post(t *testing.T, path, body string) string {
	t.Helper()
	settle(t, r.cluster.Sidecars...)
	return r.postNow(t, path, body)
}

// postNow makes a change and notes the fields of the answer.
func (r *tour) postNow(t *testing.T, path, body string) string {
	t.Helper()
	status, answer, err := request(r.sidecar, http.MethodPost, path, r.cluster.Token, body)
	if err != nil || status != http.StatusOK {
		t.Fatalf("POST %s %s: %d %s (%v)", path, body, status, answer, err)
	}
	r.fields["POST "+path+" "] = true
	addPaths(t, r.fields, "POST "+path+" ", answer)
	return answer
}

// whileLocked runs work while each shard has a lock on a table that lets no session write it.
func (r *tour) whileLocked(t *testing.T, table string, work func()) {
	t.Helper()
	settle(t, r.cluster.Sidecars...)
	for _, dsn := range r.cluster.shardDSNs {
		conn := rig.Connect(t, dsn)
		defer conn.Close(t.Context())
		_, err := conn.Exec(t.Context(), "begin; lock table "+table+" in share mode")
		rig.Must(t, err)
	}
	work()
}

func (r *tour) scrape(t *testing.T) {
	for _, s := range r.cluster.Sidecars {
		addMetrics(t, r.metrics, s)
	}
}

// awaitMetrics wants all metrics that the release documents: a metric with labels only shows once it has a series, and
// one that the tour never met would not be compared.
func (r *tour) awaitMetrics(t *testing.T, release *build) {
	documented := documentedMetrics(t, release)
	rig.Eventually(t, func() error {
		r.scrape(t)
		if missing := documented.without(r.metrics); len(missing) > 0 {
			return fmt.Errorf("the %s build has not shown the metrics %v", r.build.version, missing)
		}
		return nil
	})
}

// watchChange notes the metrics and the progress that are only there while the ring changes.
func (r *tour) watchChange(t *testing.T) {
	rig.Eventually(t, func() error {
		r.scrape(t)
		if p := rig.Decode[progress](t, r.read(t, "/changes")); p.Changing {
			return fmt.Errorf("the ring is changing: %s", p.Summary)
		}
		return nil
	})
}

func (r *tour) changeCaches(t *testing.T) {
	spare := r.cluster.Spares[0].Addr()
	r.post(t, "/caches/add", fmt.Sprintf(`{"name":"spare","addr":%q,"weight":1,"flush":false}`, spare))
	rig.Await(t, "the spare server has joined", func() bool { // no change is reported until then
		return strings.Contains(progressOf(t, r.sidecar).ring(), "spare=active")
	})
	r.watchChange(t)
	// On a busy machine a hand-over may pass between two looks, so there are further ones until one was seen.
	for weight := 2; weight == 2 || weight < 8 && !r.metrics["ringside_handover_step"]; weight++ {
		r.post(t, "/caches/weight", fmt.Sprintf(`{"name":"spare","weight":%d}`, weight))
		r.watchChange(t)
	}
	r.post(t, "/caches/drain", `{"name":"spare"}`)
	r.watchChange(t)
	r.post(t, "/caches/remove", `{"name":"spare"}`)
}

func (r *tour) changeShards(t *testing.T) {
	r.post(t, "/shards/attach", `{"table":"users"}`)
	to := otherShard(t, r.sidecar, "tenant1")
	r.post(t, "/overrides/set", fmt.Sprintf(`{"shard_key":"tenant1","shard":%q}`, to))
	r.awaitMoves(t)
	r.read(t, "/ring")
	r.read(t, "/topology")
	r.post(t, "/overrides/clear", `{"shard_key":"tenant1"}`)
	r.awaitMoves(t)

	r.startAndCancelMove(t)

	third := fmt.Sprintf(`{"name":"s3","dsn":%q,"weight":1,"max_connections":8}`, r.emptyShard(t))
	if r.cluster.format >= 2 {
		r.post(t, "/shards/check", third)
	}
	r.post(t, "/shards/add", third)
	r.post(t, "/shards/weight", `{"name":"s3","weight":0}`)
	r.post(t, "/shards/remove", `{"name":"s3"}`)
}

// startAndCancelMove keeps the move from ending before its cancellation arrives.
func (r *tour) startAndCancelMove(t *testing.T) {
	vnode := rig.Decode[struct {
		Vnode int `json:"shard_vnode"`
	}](t, r.sidecar.Page("/ring/lookup?key=order:tenant2:1")).Vnode
	to := otherShard(t, r.sidecar, "tenant2")
	r.whileLocked(t, "public.orders", func() {
		started := r.postNow(t, "/moves/start", fmt.Sprintf(`{"vnodes":"%d","to":%q}`, vnode, to))
		// The releases refuse a cancellation that the driver carries out before they answer, so the driver must wait.
		catalog := rig.Connect(t, r.cluster.Catalog())
		defer catalog.Close(t.Context())
		_, err := catalog.Exec(t.Context(), "begin; lock table ringside.move_part in share mode")
		rig.Must(t, err)
		r.postNow(t, "/moves/cancel", fmt.Sprintf(`{"id":%d}`, rig.Decode[struct{ ID int }](t, started).ID))
	})
	r.awaitMoves(t)
}

func (r *tour) awaitMoves(t *testing.T) {
	rig.Eventually(t, func() error {
		for _, part := range rig.Decode[struct{ Moves []struct{ State, Why string } }](t, r.read(t, "/moves")).Moves {
			if part.State == "waiting" || part.State == "running" {
				return fmt.Errorf("a move is %s: %s", part.State, part.Why)
			}
		}
		return nil
	})
}

// emptyShard makes a database that can become a shard, and returns its connection string.
func (r *tour) emptyShard(t *testing.T) string {
	server := r.cluster.Shards[0]
	query(t, server.AdminDSN(), "create database third owner ringside")
	dsn := strings.Replace(server.DSN(), "/app?", "/third?", 1)
	query(t, dsn, "create table public.users (id bigint primary key)")
	query(t, dsn, "create table public.orders (tenant text, id bigint, primary key (tenant, id))")
	return dsn
}

// fillLists makes requests until the lists that come from samples have elements, whose fields can then be seen.
func (r *tour) fillLists(t *testing.T) {
	traffic := r.cluster.data(1, "tour", 10)
	rig.Eventually(t, func() error {
		traffic.write(t, r.sidecar)
		traffic.check(t, r.sidecar)
		for path, lists := range map[string][]string{
			"/hotkeys": {"keys", "shard_keys", "vnodes"},
			"/history": {"shards"},
		} {
			r.read(t, path)
			for _, list := range lists {
				if !r.fields["GET "+path+" ."+list+"[]"] {
					return fmt.Errorf("%s has no %s", path, list)
				}
			}
		}
		return nil
	})
}

// runCommands notes the fields of the commands whose JSON is not just a sidecar's answer.
func (r *tour) runCommands(t *testing.T) {
	// A command that fails gives top commands and errors to list.
	defer rig.Background(t, 10*time.Millisecond, func() { r.sidecar.Try("GET", "user:042") })()
	admin := " --admin " + r.sidecar.Admin
	for name, args := range map[string]string{
		"version":  "",
		"simulate": "--servers 3 --keys 1000",
		"ring":     admin,
		"lookup":   "user:1" + admin,
		"nodes":    admin,
		"top":      "--once --every 100ms" + admin,
	} {
		printed := r.build.run(t, nil, strings.Fields(name+" --json "+args)...).Succeeds().Stdout
		if !json.Valid([]byte(printed)) {
			t.Errorf("%s --json prints %.300s", name, printed)
		}
		addPaths(t, r.fields, name+" --json ", printed)
	}
}
