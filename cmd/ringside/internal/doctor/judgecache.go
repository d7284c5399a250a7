package doctor

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/internal/display"
	"ringside/internal/durability"
	"ringside/internal/each"
	"ringside/internal/keyplace"
	"ringside/sidecar/handover"
	"ringside/sidecar/topology"
)

const (
	redisAdmin = "an administrator of Redis"
	// inRedisConf is the remark of a setting that a restart would forget.
	inRedisConf = "and put the same in its configuration file"
	otherServer = `addr: "HOST:PORT"`
)

func (f *facts) judgeCaches(all *findings) {
	var usable []*cacheServer
	for i := range f.caches {
		if c := &f.caches[i]; c.judgeSentinels(all) && c.judgeServer(all, usable) && f.judgeMarker(all, c) {
			usable = append(usable, c)
			f.judgeKeys(all, c)
			f.judgeRetention(all, c)
		}
	}
	for n := 1; n < topology.Databases && !f.exists; n++ {
		holding := each.Filter(usable, func(c *cacheServer) bool { return slices.Contains(c.others, n) })
		holders := each.Map(holding, func(c *cacheServer) string { return c.Name })
		if len(holders) > 1 {
			all.add(Warning, "databases", "",
				"databases have keys on several servers, and each can be served by only one",
				fmt.Sprintf("%d on %s", n, strings.Join(holders, " and "))).
				cure(f.ask("database", "move", strconv.Itoa(n), "--to", holders[0], "--wait"))
		}
	}
}

// cli returns a redis-cli command line for the server. redis-cli asks for the password.
func (c *cacheServer) cli(words ...string) string {
	host, port, _ := net.SplitHostPort(c.Addr) // the configuration has checked it
	line := []string{"redis-cli", "-h", host, "-p", port}
	if c.access.TLS != nil {
		line = append(line, "--tls")
	}
	if c.access.Password != "" && c.access.Username == "" {
		line = append(line, "--askpass")
	}
	return display.ShellLine(append(line, words...)...)
}

// judgeServer reports whether the server can be used at all. earlier are those before it that can.
func (c *cacheServer) judgeServer(all *findings, earlier []*cacheServer) bool {
	twin := slices.IndexFunc(earlier, func(o *cacheServer) bool { return o.facts.RunID == c.facts.RunID })
	lacksRights := c.judgeRights(all)
	switch {
	case redis.IsAuthError(c.err) && !isListed(c.entry):
		all.add(Fault, "credentials", c.Name, "the cluster has this cache server, and the file lacks its password").
			file(c.entry, fmt.Sprintf(`- { name: %q, addr: %q, password: "env:%s" }`, c.Name, c.Addr,
				variable("password", c.Name))).
			remark("with the password in that variable, and its username if it has one")
	case redis.IsAuthError(c.err):
		all.add(Fault, "credentials", c.Name, "Redis refuses the credentials", display.OneLine(c.err.Error())).
			file(c.entry, `password: "env:CACHE_PASSWORD"`).remark("with the right password in that variable")
	case lacksRights && (cache.IsMissing(c.err) || c.facts.Unfit != ""):
	case c.err != nil:
		all.add(Fault, "unreachable", c.Name, "Redis does not answer; start it, or correct addr and tls",
			c.Addr+": "+display.OneLine(c.err.Error())).shell("", c.cli("ping")).remark("until it answers")
	case c.sidecar:
		all.add(Fault, "unfit", c.Name, "the address leads to a ringside sidecar").
			file(c.entry, otherServer).remark("naming the Redis server itself")
	case c.facts.Unfit != "":
		all.add(Fault, "unfit", c.Name, c.facts.Unfit).file(c.entry, otherServer).remark("naming a standalone server")
	case c.facts.Replica:
		all.add(Fault, "replica", c.Name, "it is a replica").file(c.entry, otherServer).remark("naming its primary")
	case twin >= 0:
		all.add(Fault, "duplicate", c.Name, "its address leads to the same process as that of "+earlier[twin].Name).
			file(c.entry, otherServer).remark("naming another server, or remove the entry")
	default:
		c.judgeFitness(all, lacksRights)
		return true
	}
	return false
}

// judgeRights reports whether the server withholds a command.
func (c *cacheServer) judgeRights(all *findings) bool {
	r := &c.rights
	allow := []string{"acl", "setuser", cmp.Or(c.access.Username, "default")}
	if len(r.unknown) > 0 {
		all.add(Fault, "commands", c.Name, "commands that ringside needs are renamed or missing", r.unknown...).
			shell("", "grep -n rename-command /etc/redis/redis.conf").
			remark("on its host; remove those lines and restart it")
	}
	mayHaveKeys := func(command string) bool { return !strings.HasPrefix(command, "client|") }
	if r.someKeys || slices.ContainsFunc(r.denied, mayHaveKeys) {
		allow = append(allow, "allkeys")
	}
	if r.someChannels {
		allow = append(allow, "allchannels", "+publish")
	}
	for _, name := range r.denied {
		allow = append(allow, "+"+name)
	}
	// The cure only adds rights, since other programs may have the same user.
	switch {
	case len(r.denied) > 0:
		all.add(Fault, "acl", c.Name, "the ACL does not let ringside run these commands", r.denied...).
			shell(redisAdmin, c.cli(allow...)).remark(inRedisConf)
	case r.someKeys || r.someChannels:
		all.add(Warning, "acl", c.Name, "the ACL limits keys or channels, and clients get NOPERM for the others").
			shell(redisAdmin, c.cli(allow...)).remark(inRedisConf)
	}
	return len(r.denied)+len(r.unknown) > 0
}

func (c *cacheServer) judgeFitness(all *findings, lacksRights bool) {
	if c.facts.NoRows != "" {
		all.add(Fault, "version", c.Name, c.facts.NoRows).file(c.entry, otherServer).remark("naming a newer server")
	} else if lacks := c.facts.Lacks(); lacks != "" && !lacksRights {
		all.add(Fault, "commands", c.Name, lacks).file(c.entry, otherServer).remark("naming a server that allows it")
	}
	switch c.refusal {
	case "OOM":
		all.add(Fault, "full", c.Name, "it has reached maxmemory, and refuses writes").
			shell(redisAdmin, c.cli("config", "set", "maxmemory",
				strconv.FormatInt(2*max(c.maxMemory, c.usedMemory), 10))).
			remark(inRedisConf)
	case "MISCONF":
		all.add(Fault, "disk", c.Name, "it cannot write to its disk, and refuses writes").
			shell(redisAdmin, c.cli("bgsave")).remark("after making room there")
	case "NOREPLICAS":
		all.add(Fault, "replicas", c.Name, "it has fewer replicas than min-replicas-to-write, and refuses writes").
			shell(redisAdmin, c.cli("config", "set", "min-replicas-to-write", "0")).remark("unless you bring them back")
	}
	for _, n := range c.unselected {
		all.add(Fault, "databases", c.Name, "it refuses to select databases of the file", strconv.Itoa(n)).
			shell(redisAdmin, c.cli("config", "get", "databases")).
			remark("then raise that setting, or allow +select in the ACL")
	}
}

// judgeMarker reports whether the server is free for this cluster.
func (f *facts) judgeMarker(all *findings, c *cacheServer) bool {
	// A shard of the same cluster shows that the catalog is the cause, and has that finding.
	ofShard := slices.ContainsFunc(f.databases, func(db database) bool {
		return f.isForeign(&db) && db.cluster.ID == c.marker.Cluster
	})
	inUse := slices.ContainsFunc(c.onlookers, func(o cache.Onlooker) bool { return o.Uses })
	switch foreign := handover.Foreign(f.identity(), c.Name, c.marker, c.onlookers) != nil; {
	case c.markerErr != nil:
		all.add(Fault, "marker", c.Name, "the key "+topology.MarkerName+" is not ringside's marker").
			shell("", c.cli("rename", topology.MarkerName, "former:"+topology.MarkerName))
	case foreign && (ofShard || !f.known()):
	case foreign && inUse:
		all.add(Fault, "marker", c.Name, "sidecars of another cluster use it").
			file(c.entry, otherServer).remark("naming a server of its own")
	case foreign:
		all.add(Fault, "marker", c.Name,
			"it has the marker of another cluster, such as an earlier serve --redis; name another server unless "+
				"that cluster is gone").
			cure(f.ask("cache", "claim", c.Name)).remark("it keeps the keys, and needs admin.token")
	case c.marker.Server != "" && c.marker.Server != c.Name:
		all.add(Fault, "marker", c.Name, "the cluster knows the server at this address as "+c.marker.Server).
			file(c.entry, otherServer).remark("naming the right server")
	default:
		return true
	}
	return false
}

func (k *keyCounts) describe(n int64) string {
	if k.partial {
		return "at least " + display.Count(int(n), "key")
	}
	return display.Count(int(n), "key")
}

func (c *cacheServer) describe(t tally) string {
	return fmt.Sprintf("%s on %s, such as %q", c.keys.describe(t.count), c.Name, t.first)
}

func (f *facts) judgeKeys(all *findings, c *cacheServer) {
	const strays = "keys lie on servers that do not own them, so clients cannot read them and the ring cannot change"
	// A count means nothing while the cluster moves keys, or by another ring than its own; then its record counts.
	switch {
	case keyplace.PoolOf(f.topology) != nil:
		f.judgePool(all, c)
	case f.exists && c.Strays.Count > 0:
		all.add(Fault, "strays", "", strays, fmt.Sprintf("%s on %s", display.Count(int(c.Strays.Count), "key"),
			c.Name)).
			cure(f.ask("cache", "adopt"))
	case !f.exists && f.known() && c.marker.Epoch <= 1 && c.keys.strays.count > 0:
		all.add(Fault, "strays", "", strays, c.describe(c.keys.strays)).cure(f.ask("cache", "adopt"))
	}
	if c.keys.reserved.count > 0 {
		all.add(Warning, "reserved", "", "clients cannot use keys that begin with "+cache.Prefix+"; rename them",
			c.describe(c.keys.reserved)).shell("", c.cli("--scan", "--pattern", cache.Prefix+"*")).
			remark("to list them")
	}
	for _, ks := range f.cfg.Set().Keyspaces() {
		if hidden := c.keys.hidden[ks.Name]; hidden.count > 0 {
			all.add(Warning, "hidden", "",
				"existing keys match a keyspace's pattern, so clients will get rows in their place",
				c.describe(hidden)).file(f.keyspaceEntry(ks), "pattern: "+strconv.Quote("row:"+ks.Pattern))
		}
	}
}

// judgePool reports the keys that lie elsewhere than a pool of twemproxy places them, while none has moved.
func (f *facts) judgePool(all *findings, c *cacheServer) {
	if c.keys.strays.count > 0 && keyplace.PoolOf(f.topology).Intact() {
		const what = "keys lie elsewhere than the key twemproxy says. If twemproxy finds them, that key is wrong. " +
			"If not, they are old values, which `ringside cache adopt --flush` deletes at the end"
		all.add(Warning, "strays", "", what, c.describe(c.keys.strays)).
			shell("", "ringside init --from-twemproxy nutcracker.yml").remark("to compare")
	}
}

// modeOf returns what the failure of the server would mean for its plain keys.
func (f *facts) modeOf(c *cacheServer) topology.Mode {
	record := c.Cache
	record.Kept = cmp.Or(record.Kept, handover.KeepReasonOf(c.facts))
	if !f.exists {
		record.Kept = cmp.Or(record.Kept, topology.KeepReason(c.snapshots))
	}
	if !f.exists && c.keys.all > 0 {
		record.Kept = topology.CameWithKeys
	}
	if keyplace.PoolOf(f.topology) != nil && record.PlainKeys == topology.Disposable {
		return topology.Disposable // from the adoption on
	}
	mode, _ := f.topology.ModeOf(&record)
	return mode
}

// judgeDisposable reports a server whose plain keys are disposable, and warns where that is probably not meant.
func (f *facts) judgeDisposable(all *findings, c *cacheServer) {
	level := Note
	what := "plain keys are disposable: ringside empties the server when it has restarted, whatever it has persisted"
	inFormat1 := f.exists && f.topology.Format() == topology.Format1 // which records no mode
	chosen := c.PlainKeys != "" || (inFormat1 && f.cfg.PlainKeysOf(c.Name) != string(topology.Auto))
	switch {
	case c.facts.AOF, !f.exists && c.keys.all > 0 && c.facts.Evicts == "":
		level = Warning
	case !chosen && c.snapshots != durability.NoSnapshots:
		level = Warning
		what = "plain keys are disposable, so a restart or a short network fault loses them; a server that " +
			string(c.snapshots) + " would be kept if it joined now"
	}
	finding := all.add(level, "disposable", c.Name, what)
	if f.exists && !inFormat1 {
		finding.cure(f.ask("cache", "set", c.Name, "--plain-keys", "keep")).remark("to keep them")
	} else {
		finding.file(c.entry, "plain_keys: keep").remark("to keep them")
	}
}

// judgeRetention says what persistence and eviction mean for the application's keys.
func (f *facts) judgeRetention(all *findings, c *cacheServer) {
	kept := f.modeOf(c) == topology.Keep
	rows := len(f.cfg.Keyspaces) > 0
	holdsData := c.PlainKeys == topology.Keep || c.facts.AOF || len(c.others) > 0
	// The policy says that keys may go, and no cached rows come to displace them.
	isCache := c.facts.Evicts != "" && !holdsData && !rows
	switch {
	case !kept:
		f.judgeDisposable(all, c)
	case c.facts.AOF:
		all.add(Note, "persistence", c.Name,
			"plain keys are kept: ringside never empties the server, and its AOF restores them")
	case isCache:
		all.add(Note, "persistence", c.Name, "plain keys are kept: ringside never empties the server")
	default:
		all.add(Note, "persistence", c.Name,
			"plain keys are kept: ringside never empties the server. AOF is off, so a crash loses what was written "+
				"since the last snapshot, as with Redis alone").
			shell(redisAdmin, c.cli("config", "set", "appendonly", "yes")).remark(inRedisConf)
	}
	const price = "; volatile-lru evicts cached rows, but also your own keys that have a TTL, such as sessions and locks"
	volatile := []string{"config", "set", "maxmemory-policy", "volatile-lru"}
	switch {
	case c.facts.Evicts != "" && !isCache && (kept || len(c.others) > 0):
		all.add(Warning, "eviction", c.Name, "with "+c.facts.Evicts+", a full Redis evicts also the keys that "+
			"ringside keeps"+price).shell(redisAdmin, c.cli(volatile...)).remark(inRedisConf)
	case rows && c.maxMemory > 0 && c.policy == "noeviction" && c.refusal == "":
		all.add(Warning, "eviction", c.Name,
			"cached rows can fill maxmemory, and noeviction then refuses all writes"+price).
			shell(redisAdmin, c.cli(volatile...)).remark(inRedisConf)
	case rows && c.maxMemory == 0:
		half := max(c.systemMemory/2, 2*c.usedMemory)
		all.add(Note, "eviction", c.Name, "there is no maxmemory, so only their ttl bounds the cached rows"+price).
			shell(redisAdmin, c.cli(append(volatile, "maxmemory", fmt.Sprintf("%dmb", half>>20))...)).
			remark(inRedisConf)
	}
}
