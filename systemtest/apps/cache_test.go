package apps

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"ringside/internal/local/realredis"
	"ringside/internal/rig"
)

// evicting makes a Redis a pure cache.
const evicting = "--maxmemory 64mb --maxmemory-policy allkeys-lru"

// A proposedCache is three servers, and a sidecar that has started from the file that `ringside init` writes for them.
type proposedCache struct {
	servers     []*realredis.Server // c1, c2 and c3
	file, redis string
}

// startFromInit starts servers with the arguments args.
func startFromInit(t *testing.T, args string) proposedCache {
	t.Helper()
	c := proposedCache{file: filepath.Join(t.TempDir(), "ringside.yaml")}
	command := []string{rig.Program(t), "init"}
	for range 3 {
		server := rig.Redis(t, strings.Fields(args)...)
		c.servers, command = append(c.servers, server), append(command, "--redis", server.Addr())
	}
	port := rig.BasePort(t)
	addr := func(offset int) string { return "127.0.0.1:" + strconv.Itoa(port+offset) }
	c.redis = addr(1)
	command = append(command, "--listen", c.redis, "--admin", addr(101), "--gossip", addr(201))
	rig.Must(t, os.WriteFile(c.file, []byte(rig.Command{}.Run(t, command...).Succeeds().Stdout), 0o600))
	startApp(t, []string{rig.Program(t), "serve", "-c", c.file})
	rig.Eventually(t, func() error { return c.status(t).Err() })
	return c
}

func (c proposedCache) status(t *testing.T) rig.Result {
	t.Helper()
	return rig.Command{}.Run(t, rig.Program(t), "status", "-c", c.file)
}

// Guards that the file of init splits transactions only on servers that evict, and that status names the setting
// elsewhere.
func TestInitSplitsTransactionsOnServersThatEvict(t *testing.T) {
	t.Parallel()
	for name, args := range map[string]string{"they evict": evicting, "they do not": ""} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := startFromInit(t, args)
			client := rig.DialRedis(t, c.redis, 0)
			batch := client.Client.TxPipeline()
			for n := range 20 {
				batch.Set(t.Context(), fmt.Sprint("key:", n), n, 0)
			}
			if _, err := batch.Exec(t.Context()); (err == nil) != (args == evicting) {
				t.Fatalf("EXEC: %v", err)
			}
			if args == evicting {
				client.Want("20", "DBSIZE")
				return
			}
			client.Want("0", "DBSIZE")
			c.status(t).Succeeds("clients have lately got CROSSSLOT", "split_transactions: true")
		})
	}
}

// Both libraries send a batch as one MULTI, and ignore its refusal.
func TestCacheManagerAndKeyvWorkFromTheFileOfInit(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := startFromInit(t, evicting)
	program := startApp(t, nodeCommand(t, "batches.mjs"), "REDIS_URL="+redisURL(c.redis, 0))
	program.wait()
	const want = "mget after mset 20\nmget after mdel 5\n" +
		"getMany after setMany 20\nhasMany 20\ndeleteMany 20\ngetMany after deleteMany 0\n"
	if got := program.output.String(); got != want {
		t.Errorf("got:\n%swant:\n%s", got, want)
	}
}

// Guards that every read is answered while the server is still frozen, also if another client waits for that server.
func TestAFrozenServerCostsIoredisOnlyItsShare(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	const keys = 900 // for three times reply_timeout
	for name, otherWaits := range map[string]bool{"alone": false, "beside a client that waits": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			command := nodeCommand(t, "ioredis-reads.mjs")
			c := startFromInit(t, "--appendonly yes") // so that they keep their keys
			writer := rig.DialRedis(t, c.redis, 0)
			for n := range keys {
				writer.Want("OK", "SET", fmt.Sprint("key:", n), n)
			}
			frozen := rig.DialRedis(t, c.servers[0].Addr(), 0).Client.Keys(t.Context(), "key:*").Val()

			rig.Must(t, c.servers[0].Pause())
			waited := make(chan string, 1)
			if otherWaits {
				other := rig.DialRedis(t, c.redis, 0)
				go func() { waited <- other.Try("GET", frozen[0]) }()
			}
			program := startApp(t, command, "REDIS_URL="+redisURL(c.redis, 0), fmt.Sprint("KEYS=", keys))
			program.wait()
			rig.Must(t, c.servers[0].Resume())

			got := rig.Decode[struct {
				Right, Wrong, SlowestMs int
				Errors                  map[string]int
			}](t, program.output.String())
			t.Logf("%+v", got)
			if got.Right != keys-len(frozen) || !maps.Equal(got.Errors, map[string]int{"CACHEDOWN c1": len(frozen)}) {
				t.Errorf("want errors for the %d keys of c1, and the values of all others", len(frozen))
			}
			if otherWaits {
				if value := <-waited; "key:"+value != frozen[0] {
					t.Errorf("the client that waits for %s gets %s", frozen[0], value)
				}
			}
		})
	}
}
