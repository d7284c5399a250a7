package sql

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/internal/local/realpgbouncer"
	"ringside/internal/rig"
)

const (
	restartRows    = 100
	restartResults = 40 // of one table that does not change, beside one result of each of restartTables
	restartTables  = 3
	tokenKey       = "rs:copy:incarnation:"
)

var restartTableNames = []string{"steady", "t1", "t2", "t3"}

// A restartCluster has default limits. Between the steps of a test, all its rows and results are cached.
type restartCluster struct {
	*cluster
	subject  int      // the shard whose files are copied
	dataDirs []string // by shard
}

func restartPlan(p plan) plan {
	p.defaultLimits = true
	p.config += "\nverify_rate: 0"
	p.schema = `create table steady (n int); create table t1 (n int); create table t2 (n int); create table t3 (n int)`
	p.endpoint = []string{"cached_tables: [steady, t1, t2, t3]", "result_ttl: 10m"}
	return p
}

func startRestartCluster(t *testing.T, p plan) *restartCluster {
	return newRestartCluster(start(t, restartPlan(p)))
}

func startPooledRestartCluster(t *testing.T) *restartCluster {
	p := restartPlan(plan{sidecars: 2})
	c := startServers(t, p, 2)
	shard := &c.Plan.Shards[0]
	shard.Keys = []string{fmt.Sprintf("direct_dsn: %q", shard.DSN)}
	shard.DSN = realpgbouncer.Start(t, shard.DSN, realpgbouncer.Options{}).DSN()
	c.Plan.Catalog = shard.DSN
	return newRestartCluster(c.startSidecars(p, map[string][]string{}))
}

func newRestartCluster(c *cluster) *restartCluster {
	r := &restartCluster{cluster: c}
	for shard := range r.shards {
		r.dataDirs = append(r.dataDirs, r.admin(shard, `show data_directory`))
	}
	r.write(fmt.Sprintf(`insert into users (id, name) select generate_series(1, %d), 'a'`, restartRows))
	for _, table := range restartTableNames {
		r.write(`insert into ` + table + ` values (0)`)
	}
	r.fill()
	return r
}

func (r *restartCluster) in(t *testing.T) *restartCluster {
	return &restartCluster{cluster: r.handle(t), dataDirs: r.dataDirs}
}

func (r *restartCluster) write(sql string) {
	r.Helper()
	c := connect(r, r.endpoint())
	defer c.close()
	c.exec(sql)
}

// writeDirectly changes the row and the table of that number, in a cluster of one shard.
func (r *restartCluster) writeDirectly(n int) {
	r.Helper()
	r.admin(0, fmt.Sprintf(`update users set name = name || 'd' where id = %d; update t%[1]d set n = n + 1`, n))
}

// changeAll gives each row and each result a value that it has never had, and caches that.
func (r *restartCluster) changeAll() {
	r.Helper()
	r.write(`update users set name = clock_timestamp()::text`)
	for _, table := range restartTableNames {
		r.write(`update ` + table + ` set n = random() * 1e9`)
	}
	r.fill()
}

func (r *restartCluster) eachSidecar(do func(*rig.Sidecar)) {
	for _, s := range r.Sidecars {
		do(s)
	}
}

// startNewSidecars starts the stopped ones without their saved state, as new pods are.
func (r *restartCluster) startNewSidecars() {
	r.Helper()
	r.eachSidecar(func(s *rig.Sidecar) {
		rig.Must(r, os.RemoveAll(filepath.Join(r.Dir, s.Name)))
		s.MustStart()
	})
}

// stopCleanly is `pg_ctl stop -m fast`.
func (r *restartCluster) stopCleanly(shard int) {
	r.Helper()
	rig.Must(r, syscall.Kill(r.shards[shard].PID(), syscall.SIGINT))
	<-r.shards[shard].Done()
}

// restart is `pg_ctl restart -m fast`, and also starts a server that is stopped.
func (r *restartCluster) restart(shard int) {
	r.Helper()
	rig.Must(r, r.shards[shard].Restart(r.Context()))
}

func (r *restartCluster) copyDataDirectory() (dir string) {
	r.Helper()
	dir, err := os.MkdirTemp(filepath.Dir(r.dataDirs[r.subject]), "copy")
	rig.Must(r, err)
	r.Cleanup(func() { rig.Must(r, os.RemoveAll(dir)) })
	rig.Command{}.Run(r, "cp", "-a", r.dataDirs[r.subject]+"/.", dir).Succeeds()
	rig.Must(r, os.RemoveAll(filepath.Join(dir, "postmaster.pid")))
	return dir
}

func (r *restartCluster) copyAtRestart() (dir string) {
	r.Helper()
	r.stopCleanly(r.subject)
	dir = r.copyDataDirectory()
	r.restart(r.subject)
	return dir
}

// snapshot copies the files of the running server, all as of one moment.
func (r *restartCluster) snapshot() (dir string) {
	r.Helper()
	r.admin(r.subject, "checkpoint")
	rig.Must(r, r.shards[r.subject].Pause())
	dir = r.copyDataDirectory()
	rig.Must(r, r.shards[r.subject].Resume())
	r.awaitShardServed(r.subject)
	return dir
}

// resetWAL makes the files of a running server look like those of one that has stopped cleanly.
func (r *restartCluster) resetWAL(dir string) {
	r.Helper()
	command := []string{r.postgresTool("pg_resetwal"), "--force", dir}
	if os.Geteuid() == 0 {
		command = append([]string{"runuser", "-u", "postgres", "--"}, command...)
	}
	rig.Command{}.Run(r, command...).Succeeds()
}

func (r *restartCluster) putBack(dir string) {
	r.Helper()
	rig.Must(r, r.shards[r.subject].Kill())
	rig.Must(r, os.RemoveAll(r.dataDirs[r.subject]))
	rig.Command{}.Run(r, "cp", "-a", dir, r.dataDirs[r.subject]).Succeeds()
	r.restart(r.subject)
}

// awaitIncarnations returns when the cache may be used for the present incarnation of each shard.
func (r *restartCluster) awaitIncarnations() {
	r.Helper()
	const valid = `select coalesce(phase = 3 and epoch >= ringside.cache_valid_from(), false) from ringside.view`
	for shard := range r.shards {
		admin := connect(r, r.direct(shard, "postgres"))
		admin.await("t", valid)
		admin.close()
	}
}

// awaitCacheInUse returns when the last sidecar gets hits, by rows and a statement that the tests do not count.
func (r *restartCluster) awaitCacheInUse() {
	r.Helper()
	r.awaitIncarnations()
	r.awaitAllShardsServed()
	s := r.reader()
	for shard := range r.shards {
		key := fmt.Sprint("user:", r.keysOn(shard, 10*restartRows, 1)[0])
		rig.Eventually(r, func() error {
			before := rowHitsOf(s)
			if reply := s.Try("GET", key); rowHitsOf(s) == before {
				return fmt.Errorf("%s is no hit: %s", key, reply)
			}
			return nil
		})
	}
	reader := newResultReader(r, s, "app")
	defer reader.close()
	reader.hit("1", "select count(*) from steady")
}

func (r *restartCluster) reader() *rig.Sidecar { return r.Sidecars[len(r.Sidecars)-1] }

func rowHitsOf(s *rig.Sidecar) float64 {
	return s.Metric("ringside_row_hits_total") + s.Metric("ringside_cache_hits_total")
}

// readRows reads each row once, fails unless it is its shard's, and returns the hits.
func (r *restartCluster) readRows() (hits int) {
	r.Helper()
	s := r.reader()
	before := rowHitsOf(s)
	for shard := range r.shards {
		for line := range strings.SplitSeq(r.admin(shard, `select id, name from users`), "\n") {
			id, name, _ := strings.Cut(line, "|")
			s.Want(name, "GET", "user:"+id)
		}
	}
	return int(rowHitsOf(s) - before)
}

// readResults is readRows for results.
func (r *restartCluster) readResults() (hits int) {
	r.Helper()
	s := r.reader()
	port, direct := connect(r, dsn(s.Postgres, "app", "app")), connect(r, r.direct(0, "app"))
	defer port.close()
	defer direct.close()
	before := resultHits(s)
	for i := range restartResults + restartTables {
		sql := fmt.Sprintf("select n + %d as sum%[1]d from steady", i)
		if i < restartTables {
			sql = fmt.Sprintf("select n from t%d", i+1)
		}
		port.want(direct.exec(sql), sql)
	}
	return int(resultHits(s) - before)
}

// fill returns when all rows and results are hits for their full time, and the cache servers have each shard's token.
func (r *restartCluster) fill() {
	r.Helper()
	r.awaitCacheInUse()
	for shard := range r.shards {
		r.awaitReader(shard)
	}
	rig.Eventually(r, func() error {
		got := fmt.Sprint(r.readRows(), r.readResults(), r.lastingRows())
		return differ("row hits, result hits, lasting rows", got,
			fmt.Sprint(restartRows, restartResults+restartTables, restartRows))
	})
	for shard := range r.shards {
		token := r.admin(shard, `select token from ringside.incarnation`)
		rig.Eventually(r, func() error {
			stored := r.onCaches("GET", fmt.Sprint(tokenKey, "s", shard+1))
			if !slices.ContainsFunc(stored, func(value string) bool { return strings.HasSuffix(value, token) }) {
				return fmt.Errorf("the cache servers have %q, want the token %s", stored, token)
			}
			return nil
		})
	}
}

// awaitReader returns when a shard's WAL reader, if it has one, has handed out all writes so far.
func (r *restartCluster) awaitReader(shard int) {
	r.Helper()
	admin := connect(r, r.direct(shard, "postgres"))
	defer admin.close()
	now := admin.exec(`select clock_timestamp()::text`)
	admin.await("t", fmt.Sprintf(`select slot = '' or beat > '%s' and flush_due = '{}' from ringside.cdc`, now))
}

// lastingRows counts the rows whose latest entry outlasts a test. That of a degraded shard does not.
func (r *restartCluster) lastingRows() (n int) {
	r.Helper()
	type entry struct {
		epochs uint64 // the sum of those in its name
		ttl    *redis.DurationCmd
	}
	latest := map[string]entry{}
	for _, server := range r.caches {
		client := rig.DialRedis(r, server.Addr(), 0).Client
		names, err := client.Keys(r.Context(), cache.Prefix+"*:user:*").Result()
		rig.Must(r, err)
		pipe := client.Pipeline()
		for _, name := range names {
			if generation, flush, key, _ := cache.ParseName(name); generation+flush > latest[key].epochs {
				latest[key] = entry{generation + flush, pipe.TTL(r.Context(), name)}
			}
		}
		_, err = pipe.Exec(r.Context())
		rig.Must(r, err)
	}
	for id := 1; id <= restartRows; id++ {
		if e, cached := latest[fmt.Sprint("user:", id)]; cached && e.ttl.Val() > time.Minute {
			n++
		}
	}
	return n
}

// firstReads returns the hits among the first reads after a start, all of which must be fresh.
func (r *restartCluster) firstReads() (rows, results int) {
	r.Helper()
	r.awaitCacheInUse()
	rows, results = r.readRows(), r.readResults()
	r.Logf("hits: %d of %d rows, %d of %d results", rows, restartRows, results, restartResults+restartTables)
	return rows, results
}

// wantKept fails unless all is still cached but the rows and tables of so many direct writes.
func (r *restartCluster) wantKept(writes int) {
	r.Helper()
	rows, results := r.firstReads()
	rig.Must(r, cmp.Or(
		differ("the row hits", fmt.Sprint(rows), fmt.Sprint(restartRows-writes)),
		differ("the result hits", fmt.Sprint(results), fmt.Sprint(restartResults+restartTables-writes))))
	r.fill()
}

func (r *restartCluster) wantFlushed() {
	r.Helper()
	rows, results := r.firstReads()
	rig.Must(r, differ("the hits", fmt.Sprint(rows, results), "0 0"))
	r.fill()
}

// wantFreshRows is for a cache of which only a part is flushed, or in use.
func (r *restartCluster) wantFreshRows() {
	r.Helper()
	r.awaitIncarnations()
	r.awaitAllShardsServed()
	r.readRows()
	r.firstReads()
}
