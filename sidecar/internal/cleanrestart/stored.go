package cleanrestart

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/sidecar/topology"
)

const (
	// keyPrefix goes on with a shard's name. Every release takes a name under rs:copy: for its own, if it expires.
	keyPrefix = cache.Prefix + "copy:incarnation:"
	// tokenLife removes the tokens of former shards and of former owners of tokenVnode.
	tokenLife = 24 * time.Hour
	// leaseLife is also the pause after an attempt that has stored no token.
	leaseLife = 5 * time.Second
	// tokenVnode is the cache vnode whose server has all tokens.
	tokenVnode = 0
	// timeout bounds one request to a server.
	timeout = 2 * time.Second
)

var errNoServer = errors.New("no cache server is in use")

// fillSource sets KEYS[1] to ARGV[2] for ARGV[3] milliseconds, if it still has the lease ARGV[1].
const fillSource = `if redis.call('GET', KEYS[1]) == ARGV[1] then
	redis.call('SET', KEYS[1], ARGV[2], 'PX', ARGV[3])
end
return 0`

// takeSource deletes KEYS[1], and returns what it had.
const takeSource = `local value = redis.call('GET', KEYS[1])
redis.call('DEL', KEYS[1])
return value or ''`

// generationOf returns the last epoch that has flushed a vnode, a table or the results, or has given tokenVnode another
// server or process. A token counts only in the generation in which it was stored (invariant R3).
func generationOf(t *topology.Topology) uint64 {
	last := max(t.Generation(tokenVnode), t.Results().Flush)
	for v := range t.ShardTable() {
		last = max(last, t.Flush(uint16(v)))
	}
	for _, table := range t.Tables() {
		last = max(last, table.Flush)
	}
	return last
}

// tokenServer is the cache server that has the tokens of one generation. Each is a string "<generation> <token>". A
// lease has the same form, with a random text that is no token.
type tokenServer struct {
	client     *redis.Client
	generation uint64
}

// openServer does no I/O. The caller closes the client.
func openServer(servers *cache.Servers, t *topology.Topology) (tokenServer, error) {
	if t.Generation(tokenVnode) == 0 {
		return tokenServer{}, errNoServer
	}
	c := t.Caches[t.CacheOf(tokenVnode)]
	client, err := servers.Checked(c.Name, c.RunID, 1, timeout)
	return tokenServer{client, generationOf(t)}, err
}

// isTrusted reports whether t has such a server, and no resync has replaced its data since.
func isTrusted(servers *cache.Servers, t *topology.Topology) bool {
	generation := t.Generation(tokenVnode)
	return generation != 0 && servers.Trust(t.Caches[t.CacheOf(tokenVnode)].Name).Allows(generation, time.Now())
}

func (s tokenServer) value(token string) string { return fmt.Sprintf("%d %s", s.generation, token) }

// lacking returns the shards that have neither a token nor a lease of this generation or a later one.
func (s tokenServer) lacking(ctx context.Context, shards []string) (lacking []string, err error) {
	keys := make([]string, len(shards))
	for i, name := range shards {
		keys[i] = keyPrefix + name
	}
	values, err := s.client.MGet(ctx, keys...).Result()
	for i, value := range values {
		text, _ := value.(string)
		number, _, _ := strings.Cut(text, " ")
		if generation, err := strconv.ParseUint(number, 10, 64); err != nil || generation < s.generation {
			lacking = append(lacking, shards[i])
		}
	}
	return lacking, err
}

func (s tokenServer) lease(ctx context.Context, shard string) (lease string, err error) {
	lease = s.value(rand.Text())
	return lease, s.client.Set(ctx, keyPrefix+shard, lease, leaseLife).Err()
}

// fill stores a token, unless the lease is gone.
func (s tokenServer) fill(ctx context.Context, shard, lease, token string) error {
	keys := []string{keyPrefix + shard}
	return s.client.Eval(ctx, fillSource, keys, lease, s.value(token), tokenLife.Milliseconds()).Err()
}

// take deletes a shard's token or lease, and reports whether it was the given token, of this generation.
func (s tokenServer) take(ctx context.Context, shard, token string) (bool, error) {
	value, err := s.client.Eval(ctx, takeSource, []string{keyPrefix + shard}).Text()
	return value == s.value(token), err
}
