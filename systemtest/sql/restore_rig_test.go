package sql

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
)

const restoredAccounts = 40

// A restoreRig is a cluster of two shards at default limits. Its accounts are cached, also near, and sum to 0.
type restoreRig struct {
	*cluster
	dataDirs []string // by shard
}

func startRestoreRig(t *testing.T, p plan) *restoreRig {
	p.shards, p.defaultLimits, p.sharded = 2, true, map[string]string{"accounts": "id"}
	p.schema = `create table accounts (id bigint primary key, balance bigint not null default 0)`
	p.keyspaces = []string{
		`{ name: account, pattern: "account:{id:int}", table: accounts, value: balance, ttl: 10m, near: 5ms }`,
	}
	r := &restoreRig{cluster: start(t, p)}
	for shard := range r.shards {
		r.dataDirs = append(r.dataDirs, r.admin(shard, `show data_directory`))
	}
	r.write(fmt.Sprintf(`insert into accounts (id) select generate_series(1, %d); insert into notes values (1, '')`,
		restoredAccounts))
	return r
}

func (r *restoreRig) in(t *testing.T) *restoreRig { return &restoreRig{r.handle(t), r.dataDirs} }

// admin runs statements on a shard as a superuser, in a new session.
func (r *restoreRig) admin(shard int, sql string) string {
	r.Helper()
	c := connect(r, r.direct(shard, "postgres"))
	defer c.close()
	return c.exec(sql)
}

// write runs statements through the endpoint, once no flush is under way.
func (r *restoreRig) write(sql string) {
	r.Helper()
	r.awaitViews()
	c := connect(r, r.endpoint())
	defer c.close()
	c.exec(sql)
}

// awaitViews returns when the catalog and all shards are at the first sidecar's epoch.
func (r *restoreRig) awaitViews() {
	r.Helper()
	eventually(r, func() error {
		var t struct{ Epoch uint64 }
		must(r, json.Unmarshal([]byte(r.first().page("/topology")), &t))
		const done = `select epoch from ringside.view where phase = 3`
		got := []string{r.admin(0, `select epoch from ringside.catalog`), r.admin(0, done), r.admin(1, done)}
		return differ("the epochs", fmt.Sprint(got), fmt.Sprint([]uint64{t.Epoch, t.Epoch, t.Epoch}))
	})
}

func (r *restoreRig) stopSidecars() {
	r.Helper()
	for _, s := range r.sidecars {
		must(r, s.Stop())
	}
}

func (r *restoreRig) startSidecars() {
	r.Helper()
	for _, s := range r.sidecars {
		must(r, s.Start(r.Context()))
	}
}

func (r *restoreRig) removeSidecarData() {
	r.Helper()
	for _, s := range r.sidecars {
		must(r, os.RemoveAll(filepath.Join(r.local.Dir, s.Name)))
	}
}

// rows returns what the shards have, by key.
func (r *restoreRig) rows() map[string]string {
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
func (r *restoreRig) wantGets(rows map[string]string) {
	r.Helper()
	for _, s := range r.sidecars {
		for key, value := range rows {
			s.wantGet(key, value)
		}
	}
}

// wantFreshUntilCached reads all rows until the cache serves them, and fails at the first that is not its shard's.
func (r *restoreRig) wantFreshUntilCached() {
	r.Helper()
	rows := r.rows()
	loads := func() (counts string) {
		for line := range strings.Lines(r.first().page("/metrics")) {
			if strings.Contains(line, "_count{") && strings.Contains(line, `"load"`) {
				counts += line
			}
		}
		if counts == "" {
			r.Fatal("no metric counts the loads")
		}
		return counts
	}
	eventually(r, func() error {
		before, near := loads(), nearHits(r.first())
		r.wantGets(rows)
		if nearHits(r.first()) == near {
			return fmt.Errorf("no near copy was served: %s", near)
		}
		return differ("the loads", loads(), before)
	})
}

// highestFlush returns the highest flush generation in the name of any entry.
func (r *restoreRig) highestFlush() (highest uint64) {
	r.Helper()
	for _, server := range r.local.Caches {
		c := redis.NewClient(&redis.Options{Addr: server.Addr(), ReadTimeout: waitLimit})
		names, err := c.Keys(r.Context(), cache.Prefix+"*").Result()
		must(r, err)
		must(r, c.Close())
		for _, name := range names {
			_, flush, _, _ := cache.ParseName(name)
			highest = max(highest, flush)
		}
	}
	return highest
}
