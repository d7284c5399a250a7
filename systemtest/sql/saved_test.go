package sql

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"ringside/internal/local/realpg"
	"ringside/internal/rig"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

// A savedCluster is installed, has users and orders sharded, and is stopped. A copy costs a fraction of that work.
type savedCluster struct {
	schema   string
	shards   []*realpg.Server
	markers  []string // of the cache servers
	topology []byte
}

// By the number of shards. The first test that needs a cluster saves it.
var (
	savedPlain   = map[int]func(testing.TB) *savedCluster{1: save(bare(1)), 2: save(bare(2)), 3: save(bare(3))}
	savedResults = map[int]func(testing.TB) *savedCluster{1: save(resultsPlan(1, 1))}
)

func bare(shards int) plan { return plan{shards: shards, config: "invalidation: off"} }

// affectsInstallation matches SQL whose effect may depend on whether it runs before the installation or after it.
var affectsInstallation = regexp.MustCompile(`(?i)\b(users|orders|notes|grant|revoke|role|database|event trigger)\b`)

// saved returns the saved cluster that the plan can start from, or nil.
func (p plan) saved() func(testing.TB) *savedCluster {
	cachesTables := strings.Contains(strings.Join(p.endpoint, "\n"), "cached_tables") ||
		slices.Contains(p.endpoint, "cache_new_tables: true")
	switch {
	case !strings.Contains(p.config, "invalidation: off"), len(p.keyspaces) > 0:
		return nil // the first WAL reader, or a new keyspace, could flush the cache during the test
	case p.schema == resultsSchema && slices.Contains(p.endpoint, resultsTables):
		return savedResults[max(p.shards, 1)]
	case cachesTables, affectsInstallation.MatchString(p.schema):
		return nil
	}
	return savedPlain[max(p.shards, 1)]
}

func save(p plan) func(testing.TB) *savedCluster {
	return rig.Shared(func(t testing.TB) *savedCluster {
		c := install(t, p)
		c.First().MustStop()
		saved := &savedCluster{schema: p.schema, markers: c.onCaches("GET", topology.MarkerName)}
		catalog := connect(t, c.Plan.Catalog)
		rig.Must(t, catalog.QueryRow(t.Context(), "select topology from ringside.catalog").Scan(&saved.topology))
		catalog.close()
		for _, shard := range c.shards {
			rig.Must(t, shard.Save())
			saved.shards = append(saved.shards, shard.Server)
		}
		for _, server := range c.caches {
			rig.Must(t, server.Stop())
		}
		return saved
	})
}

// copy is startServers for a cluster that has all that was saved.
func (s *savedCluster) copy(t testing.TB, p plan) *cluster {
	t.Helper()
	var servers []*realpg.Server
	for _, shard := range s.shards {
		servers = append(servers, shard.Copy(t, p.serverSettings()))
	}
	c := startBeside(t, p, len(s.markers), servers)
	for i, server := range c.caches {
		rig.DialRedis(t, server.Addr(), 0).Want("OK", "SET", topology.MarkerName, s.markers[i])
	}
	moved := s.topologyAt(c)
	for i, server := range servers {
		admin := connect(t, server.DSN())
		if i == 0 {
			admin.exec("update ringside.catalog set topology = $1, digest = $2", moved.Encode(), moved.Digest().String())
		}
		admin.exec("update ringside.view set topology = $1, epoch = $2", moved.Encode(), moved.Epoch)
		// The sidecar would take the copy for a restored backup, and flush the cache during the test.
		admin.exec("update ringside.incarnation set id = ringside.incarnation_id()")
		admin.exec("set role app;" + strings.TrimPrefix(p.schema, s.schema))
		admin.close()
	}
	return c
}

// topologyAt returns the saved topology with the servers of c.
func (s *savedCluster) topologyAt(c *cluster) *topology.Topology {
	saved, err := topology.Decode(s.topology)
	rig.Must(c, err)
	content := saved.Content()
	for i, shard := range c.Plan.Shards {
		content.Shards[i].DSN = config.DSN(shard.DSN).Bare()
		content.Shards[i].MaxConnections = shard.MaxConnections
	}
	for i, server := range c.caches {
		info := rig.DialRedis(c, server.Addr(), 0).Client.InfoMap(c.Context())
		rig.Must(c, info.Err())
		content.Caches[i].Addr = c.Plan.Caches[i].Addr
		content.Caches[i].RunID = info.Item("Server", "run_id")
		content.Caches[i].ReplID = info.Item("Replication", "master_replid")
	}
	moved, err := topology.New(content)
	rig.Must(c, err)
	return moved
}

// A copy that a sidecar had to repair would disturb each test that starts from it.
func TestACopyOfASavedClusterNeedsNoChange(t *testing.T) {
	t.Parallel()
	c := start(t, bare(2))
	for shard := range c.shards {
		id := c.keysOn(shard, 1, 1)[0]
		connect(t, c.endpoint()).exec("insert into users (id, name) values ($1, 'Ada')", id)
		c.First().Want("Ada", "GET", fmt.Sprint("user:", id))
	}
	// A copy's servers have restarted, so their sequences are checked once. No other problem may show meanwhile.
	rig.Await(t, "the sequences are checked", func() bool {
		status := c.First().Run("status")
		onlyChecking := rig.ContainsAll(status.Stdout, "being scanned for their highest ids") &&
			rig.ContainsAll(status.Stderr, ": 1 to fix")
		if !onlyChecking {
			status.Succeeds()
		}
		return !onlyChecking
	})
	want := savedPlain[2](t).topologyAt(c).Digest().String()
	rig.Must(t, differ("the topology's digest", c.admin(0, "select digest from ringside.catalog"), want))
}
