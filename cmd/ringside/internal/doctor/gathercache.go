package doctor

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/internal/deployment"
	"ringside/internal/durability"
	"ringside/internal/keyplace"
	"ringside/ring"
	"ringside/shard/keyspace"
	"ringside/sidecar/topology"
)

const (
	// scannedKeys bounds how many names of a server are looked at. It is the bound of the sidecar's first start.
	scannedKeys = 500_000
	// shownKey bounds the name of a key in a finding, in bytes.
	shownKey = 64
)

// cacheServer is what one cache server says.
type cacheServer struct {
	topology.Cache
	entry  string // in the file
	access deployment.Credentials
	err    error // that ended the gathering

	facts     cache.Facts
	snapshots durability.Snapshots
	product   string // with its version
	sidecar   bool   // the address leads to ringside
	rights    rights
	refusal   string // with which it would answer a write; empty: none
	marker    topology.Marker
	markerErr error
	onlookers []cache.Onlooker
	sentinels sentinels

	maxMemory, usedMemory, systemMemory int64
	policy                              string

	keys       keyCounts
	others     []int // the databases from 1 on that have keys
	unselected []int // the databases of the file that it refuses to select
}

// rights is what the server's ACL withholds from ringside's user.
type rights struct {
	denied, unknown []string // commands, as an ACL names them
	someKeys        bool     // it may not use every key
	someChannels    bool
}

// keyCounts are about the application's keys in database 0.
type keyCounts struct {
	all      int64
	partial  bool // not all were looked at
	strays   tally
	reserved tally            // their names begin with ringside's prefix
	hidden   map[string]tally // by the name of the keyspace that claims them
}

// tally counts keys, and remembers the first.
type tally struct {
	count int64
	first string
}

func (t tally) with(key string) tally {
	if t.count == 0 {
		t.first = key[:min(len(key), shownKey)]
	}
	t.count++
	return t
}

func (c *cacheServer) gather(ctx context.Context, d *deployment.Deployment, t *topology.Topology) (err error) {
	server := d.CacheConfig(c.Name, c.Addr)
	c.access = deployment.Credentials{Username: server.Username, Password: server.Password, TLS: server.TLS}
	if err := c.locate(ctx, d); err != nil {
		return err
	}
	client := d.Cache(c.Name, c.Addr, 0)
	defer client.Close()
	info, err := client.Info(ctx, "server").Result()
	if err != nil && !cache.IsMissing(err) {
		return err
	}
	c.product = "Redis " + cache.InfoField(info, "redis_version")
	if version := cache.InfoField(info, "valkey_version"); version != "" {
		c.product = "Valkey " + version
	}
	if c.sidecar = strings.Contains(client.Info(ctx, "ringside").Val(), "# Ringside"); c.sidecar {
		return nil
	}
	c.rights = readRights(ctx, client)
	if c.facts, err = cache.Examine(ctx, client); err != nil {
		return err
	}
	if c.discoverSentinels(ctx, client); c.facts.Unfit != "" || c.facts.Replica {
		return nil
	}
	c.marker, c.markerErr = topology.ParseMarker(c.facts.Marker)
	if c.onlookers, err = cache.Onlookers(ctx, client); err != nil && !cache.IsMissing(err) {
		return err
	}
	// A script with this first line is refused whenever a write would be, and writes nothing.
	err = client.Eval(ctx, "#!lua\nreturn 1", nil).Err()
	for _, word := range []string{"OOM", "MISCONF", "NOREPLICAS"} {
		if redis.HasErrorPrefix(err, word) {
			c.refusal = word
		}
	}
	if c.snapshots, err = durability.SnapshotsOf(ctx, client); err != nil {
		return err
	}
	if err := c.readMemory(ctx, client); err != nil {
		return err
	}
	if err := c.scan(ctx, client, d.Config.Set(), t); err != nil {
		return err
	}
	conn := client.Conn()
	defer conn.Close()
	for _, listed := range d.Config.Databases {
		if listed.Server == c.Name && listed.Number > 0 && conn.Select(ctx, listed.Number).Err() != nil {
			c.unselected = append(c.unselected, listed.Number)
		}
	}
	return ctx.Err()
}

func (c *cacheServer) readMemory(ctx context.Context, client *redis.Client) error {
	memory, err := client.Info(ctx, "memory").Result()
	if err != nil {
		return err
	}
	c.maxMemory, c.systemMemory = cache.InfoNumber(memory, "maxmemory"), cache.InfoNumber(memory, "total_system_memory")
	c.usedMemory, c.policy = cache.InfoNumber(memory, "used_memory"), cache.InfoField(memory, "maxmemory_policy")
	databases, err := client.Info(ctx, "keyspace").Result()
	for n := 1; n < topology.Databases; n++ {
		if cache.InfoField(databases, fmt.Sprintf("db%d", n)) != "" {
			c.others = append(c.others, n)
		}
	}
	return err
}

// scan counts the keys. It stops early on a large server, and when half of the time is over.
func (c *cacheServer) scan(ctx context.Context, client *redis.Client, set *keyspace.Set, t *topology.Topology) error {
	deadline, _ := ctx.Deadline()
	stop := time.Now().Add(time.Until(deadline) / 2)
	hasher, seen, k := ring.NewHasher(), 0, &c.keys
	places := keyplace.Of(t)
	k.hidden = map[string]tally{}
	return cache.EachPage(ctx, client, "", func(names []string) (bool, error) {
		for _, name := range names {
			if cache.IsOwn(name) {
				continue
			}
			k.all++
			owner, _ := places.PlaceKey(hasher, []byte(name))
			if strings.HasPrefix(name, cache.Prefix) {
				k.reserved = k.reserved.with(name)
				continue
			}
			if ks := claimant(set, hasher, name); ks != nil {
				k.hidden[ks.Name] = k.hidden[ks.Name].with(name)
			}
			if owner == ring.None || t.Caches[owner].Name != c.Name {
				k.strays = k.strays.with(name)
			}
		}
		seen += len(names)
		k.partial = seen >= scannedKeys || time.Now().After(stop)
		return !k.partial, nil
	})
}

// claimant returns the keyspace that takes a key for a row, or for a wrong spelling of one; nil for a plain key.
func claimant(set *keyspace.Set, hasher *ring.Hasher, name string) *keyspace.Keyspace {
	var key keyspace.Key
	matched, err := set.Match(hasher, []byte(name), &key)
	if bad, ok := errors.AsType[*keyspace.BadKeyError](err); ok {
		return bad.Keyspace
	}
	if matched {
		return key.Keyspace
	}
	return nil
}

// neededCommands are the commands that ringside itself sends and cannot work around, each with valid arguments.
func neededCommands() []string {
	return []string{
		"info", "ping", "time", "dbsize", "scan 0", "eval s 0", "evalsha s 0",
		"client setname n", "client id", "client list", "client kill id 1", "client tracking off",
		"get rs:k", "getrange rs:k 0 0", "exists rs:k", "type rs:k", "pttl rs:k",
		"set rs:k v", "setrange rs:k 0 v", "del rs:k", "unlink rs:k", "rpushx rs:k v",
	}
}

// rightsScript asks the ACL about each of its arguments, a command line, and runs none. It gives 1 for one that is
// allowed, 0 for one that is not, and -1 if the server has no such command. ACL DRYRUN is for administrators only.
const rightsScript = `local verdicts = {}
for i, line in ipairs(ARGV) do
	local words = {}
	for word in string.gmatch(line, '%S+') do words[#words + 1] = word end
	local known, allowed = pcall(redis.acl_check_cmd, unpack(words))
	verdicts[i] = not known and -1 or allowed and 1 or 0
end
return redis.acl_check_cmd and verdicts or {}`

// readRights returns the zero value if the server cannot tell. cache.Examine then finds most of what is missing.
func readRights(ctx context.Context, client *redis.Client) (r rights) {
	needed := neededCommands()
	args := []any{"get any-key", "publish any-channel m"} // as go-redis takes them
	for _, line := range needed {
		args = append(args, line)
	}
	verdicts, err := client.Eval(ctx, rightsScript, nil, args...).Int64Slice()
	switch {
	case cache.IsNotAllowed(err): // then any of them may be missing
		verdicts = make([]int64, len(args))
	case len(verdicts) != len(args):
		return r
	}
	r.someKeys, r.someChannels = verdicts[0] == 0, verdicts[1] == 0
	for i, line := range needed {
		words := strings.Fields(line)
		name := words[0]
		if name == "client" {
			name += "|" + words[1]
		}
		switch verdicts[i+2] {
		case 0:
			r.denied = append(r.denied, name)
		case -1:
			r.unknown = append(r.unknown, name)
		}
	}
	return r
}
