package sql

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ringside/cache"
	"ringside/internal/rig"
)

const restoredAccounts = 40

// A restoreCluster is a cluster of two shards at default limits. Its accounts are cached, also near, and sum to 0.
type restoreCluster struct {
	*cluster
	dataDirs []string // by shard
}

func startRestoreCluster(t *testing.T, p plan) *restoreCluster {
	p.shards, p.defaultLimits, p.sharded = 2, true, map[string]string{"accounts": "id"}
	p.schema = `create table accounts (id bigint primary key, balance bigint not null default 0)`
	p.keyspaces = []string{
		`{ name: account, pattern: "account:{id:int}", table: accounts, value: balance, ttl: 10m, near: 5ms }`,
	}
	r := &restoreCluster{cluster: start(t, p)}
	for shard := range r.shards {
		r.dataDirs = append(r.dataDirs, r.admin(shard, `show data_directory`))
	}
	r.write(fmt.Sprintf(`insert into accounts (id) select generate_series(1, %d); insert into notes values (1, '')`,
		restoredAccounts))
	return r
}

func (r *restoreCluster) in(t *testing.T) *restoreCluster {
	return &restoreCluster{r.handle(t), r.dataDirs}
}

// write runs statements through the endpoint, once no flush is under way.
func (r *restoreCluster) write(sql string) {
	r.Helper()
	r.awaitViews()
	c := connect(r, r.endpoint())
	defer c.close()
	c.exec(sql)
}

// awaitViews returns when the catalog and all shards are at the first sidecar's epoch.
func (r *restoreCluster) awaitViews() {
	r.Helper()
	rig.Eventually(r, func() error {
		t := rig.Decode[struct{ Epoch uint64 }](r, r.First().Page("/topology"))
		const done = `select epoch from ringside.view where phase = 3`
		got := []string{r.admin(0, `select epoch from ringside.catalog`), r.admin(0, done), r.admin(1, done)}
		return differ("the epochs", fmt.Sprint(got), fmt.Sprint([]uint64{t.Epoch, t.Epoch, t.Epoch}))
	})
}

func (r *restoreCluster) stopSidecars() {
	r.Helper()
	for _, s := range r.Sidecars {
		s.MustStop()
	}
}

func (r *restoreCluster) startSidecars() {
	r.Helper()
	for _, s := range r.Sidecars {
		s.MustStart()
	}
}

func (r *restoreCluster) removeSidecarData() {
	r.Helper()
	for _, s := range r.Sidecars {
		rig.Must(r, os.RemoveAll(filepath.Join(r.Dir, s.Name)))
	}
}

// rows returns what the shards have, by key.
func (r *restoreCluster) rows() map[string]string {
	r.Helper()
	all := map[string]string{}
	for shard := range r.shards {
		text := r.admin(shard, `select 'account:' || id, balance::text from accounts
			union all select 'note:' || id, body from notes`)
		for line := range strings.SplitSeq(text, "\n") {
			key, value, _ := strings.Cut(line, "|")
			all[key] = value
		}
	}
	if len(all) != restoredAccounts+1 {
		r.Fatalf("the shards have %d rows, want %d", len(all), restoredAccounts+1)
	}
	return all
}

// wantGets fails unless each sidecar's next GET of each row gives that value.
func (r *restoreCluster) wantGets(rows map[string]string) {
	r.Helper()
	for _, s := range r.Sidecars {
		for key, value := range rows {
			s.Want(value, "GET", key)
		}
	}
}

// wantFreshUntilCached reads all rows until the cache serves them, and fails at the first that is not its shard's.
func (r *restoreCluster) wantFreshUntilCached() {
	r.Helper()
	rows := r.rows()
	loads := func() (counts string) {
		for line := range strings.Lines(r.First().Page("/metrics")) {
			if strings.Contains(line, "_count{") && strings.Contains(line, `"load"`) {
				counts += line
			}
		}
		if counts == "" {
			r.Fatal("no metric counts the loads")
		}
		return counts
	}
	rig.Eventually(r, func() error {
		before, near := loads(), nearHits(r.First())
		r.wantGets(rows)
		if nearHits(r.First()) == near {
			return fmt.Errorf("no near copy was served after the first %v", near)
		}
		return differ("the loads", loads(), before)
	})
}

// highestFlush returns the highest flush generation in the name of any entry.
func (r *restoreCluster) highestFlush() (highest uint64) {
	r.Helper()
	for _, server := range r.caches {
		names, err := rig.DialRedis(r, server.Addr(), 0).Client.Keys(r.Context(), cache.Prefix+"*").Result()
		rig.Must(r, err)
		for _, name := range names {
			_, flush, _, _ := cache.ParseName(name)
			highest = max(highest, flush)
		}
	}
	return highest
}
