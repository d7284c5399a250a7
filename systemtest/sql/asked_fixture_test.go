package sql

import (
	"bytes"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"ringside/internal/pgcatalog"
	"ringside/internal/pgpool"
	"ringside/internal/rig"
)

// A tappedCluster tells which shards get the messages of the role app.
type tappedCluster struct {
	*cluster
	sent []*atomic.Int64 // by shard: chunks of such messages
	ids  *strings.Replacer
}

// startTapped returns a cluster of three shards. In its statements $a, $b and $c are shard keys of these.
func startTapped(t *testing.T, p plan) tappedCluster {
	p.shards = 3
	c := tappedCluster{cluster: startServers(t, p, 1)}
	for i := range c.Plan.Shards {
		sent := &atomic.Int64{}
		c.sent = append(c.sent, sent)
		_, c.Plan.Shards[i].DSN = rig.RelayDSN(t, c.Plan.Shards[i].DSN, countingTap(sent))
	}
	c.Plan.Catalog = c.Plan.Shards[0].DSN
	c.startSidecars(p, map[string][]string{"id": {"users"}})
	var pairs []string
	for shard, name := range []string{"$a", "$b", "$c"} {
		key := fmt.Sprint(c.keysOn(shard, 1, 1)[0])
		pairs = append(pairs, name, key)
		c.awaitFenced(c.First(), key)
	}
	c.ids = strings.NewReplacer(pairs...)
	c.awaitSchemaLoaded()
	return c
}

// awaitSchemaLoaded returns when the only sidecar routes by the home shard's present catalogs. The beginning of that
// shard's rest changes them, and the load that follows drops the kept plans, without which a lookup asks all shards.
func (c tappedCluster) awaitSchemaLoaded() {
	c.Helper()
	admin := connect(c, c.direct(0, "postgres"))
	defer admin.close()
	admin.await("t", "select stamp = ("+pgcatalog.StampSQL+") from ringside.home_catalog")
}

// countingTap leaves out what a pool does at times of its own: it checks that the role can log in, and it opens and
// closes sessions. A login ends with a query that is marked as having no slot yet.
func countingTap(sent *atomic.Int64) rig.Tap {
	return func() (toServer, toClient rig.Copier) {
		isApp, loggedIn := false, false
		return rig.Observe(func(chunk []byte) error {
			has := func(text string) bool { return bytes.Contains(chunk, []byte(text)) }
			switch {
			case has("user\x00app\x00"):
				isApp = true
			case has(pgpool.NoSlotYet):
				loggedIn = true
			case has("pg_stat_activity"), has("-- ping"), chunk[0] == 'X':
			case isApp && loggedIn:
				sent.Add(1)
			}
			return nil
		}), nil
	}
}

// asked returns the names of the shards that get messages during do, as in "s1 s3".
func (c tappedCluster) asked(do func()) string {
	var before []int64
	for _, sent := range c.sent {
		before = append(before, sent.Load())
	}
	do()
	var names []string
	for i, sent := range c.sent {
		if sent.Load() > before[i] {
			names = append(names, c.shards[i].Name)
		}
	}
	return strings.Join(names, " ")
}

// A tappedClient is the only one of its cluster that is busy.
type tappedClient struct {
	*client
	on tappedCluster
}

func (c tappedCluster) connect(t testing.TB) tappedClient {
	return tappedClient{connect(t, c.endpoint()), c}
}

// run is exec for a text with keys.
func (c tappedClient) run(sql string, args ...any) string {
	c.t.Helper()
	return c.exec(c.on.ids.Replace(sql), args...)
}

// visit makes the shard of a key the client's last.
func (c tappedClient) visit(key string) {
	c.t.Helper()
	c.run("select from users where id = " + key)
}

// asks fails unless a statement gives these rows, and goes to just these shards.
func (c tappedClient) asks(shards, rows, sql string, args ...any) {
	c.t.Helper()
	var got string
	asked := c.on.asked(func() { got = c.run(sql, args...) })
	if got != c.on.ids.Replace(rows) || asked != shards {
		c.t.Errorf("%s %v: got %q from %q, want %q from %q", sql, args, got, asked, rows, shards)
	}
}
