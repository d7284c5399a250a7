package doctor

import (
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"ringside/internal/deployment"
	"ringside/internal/display"
	"ringside/internal/each"
	"ringside/internal/enrolment"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

// superuser is the role of most cures in SQL. On a managed service it is the administrator's role.
const superuser = "a superuser"

// judge decides on the facts. It and all that it calls are pure.
func (f *facts) judge() *Report {
	r := &Report{File: f.file, Cluster: f.describeCluster(), Servers: f.describeServers(), Tables: []Table{}}
	var all findings
	f.judgeMachine(&all)
	f.judgeCaches(&all)
	var usable []*database
	for i := range f.databases {
		if db := &f.databases[i]; f.judgeDatabase(&all, db, usable) {
			usable = append(usable, db)
		}
	}
	f.judgeTopology(&all)
	f.judgeFormat(&all)
	f.judgeReplicaReads(&all)
	for _, db := range usable {
		f.judgeConnections(&all, db, usable)
		f.judgeFollowing(&all, db, usable)
		f.judgeReplicaRole(&all, db)
		db.judgeOtherReaders(&all)
		for _, ks := range db.keyspaces {
			f.judgeKeyspace(&all, db, ks)
		}
		if db.shard && f.cfg.Postgres != nil {
			f.judgeEndpoint(&all, db)
		} else if db.shard && db.mayCascade() {
			f.judgeReporters(&all, db, "the role does not own tables that may need triggers for cascades; without "+
				"those each write that cascades to one flushes its keyspace")
		}
		if db.shard {
			l := f.layout(db)
			f.judgeDifferences(&all, db, usable[0])
			f.judgeRoles(&all, db, usable[0])
			db.judgeSpareGrants(&all)
			f.judgePreparation(&all, db)
			f.proposeStandbys(&all, db)
			r.Tables = append(r.Tables, f.judgeSharding(&all, db, l)...)
			if l != nil {
				r.Proposal = f.propose(db, l)
			}
		}
	}
	f.judgeFleet(&all, usable)
	r.Findings, r.Installs, r.scripted = all.merged(), f.installs(usable), all.scripted()
	r.Script, r.Summary = f.scriptCommand(usable), f.summary(r)
	return r
}

// judgeFormat warns of a file that asks for cached results in a cluster that cannot have them.
func (f *facts) judgeFormat(all *findings) {
	if p := f.cfg.Postgres; p != nil && p.CacheNewTables && f.identity().Format < enrolment.KeyedFormat {
		all.add(Warning, "format", "", "postgres.cache_new_tables has no effect, since it needs cluster format 4").
			shell("", f.command("cluster", "upgrade"), f.command("table", "cache", "--all", "--follow")).
			remark("once all sidecars run this build")
		return
	}
	if p := f.cfg.Postgres; p != nil && len(p.CachedTables) > 0 && f.identity().Format < topology.Format3 {
		all.add(Warning, "format", "", "postgres.cached_tables has no effect, since cached results need cluster format 3").
			shell("", f.command("cluster", "upgrade"), f.command("table", "cache", "--all")).
			remark("once all sidecars run this build")
	}
}

func (f *facts) describeCluster() string {
	switch {
	case f.machine.running:
		return fmt.Sprintf("sidecar %s is running in %v", f.cfg.Name, f.identity())
	case f.exists, f.identity() != f.topology.Identity():
		return fmt.Sprintf("sidecar %s will join %v", f.cfg.Name, f.identity())
	case !f.known():
		return "the catalog cannot say whether the cluster exists"
	}
	return "the first start will create a cluster"
}

// identity returns the cluster that the sidecar would belong to. A sidecar without a topology takes it from the cache
// servers' markers or, with a catalog, from shards of format 1.
func (f *facts) identity() topology.Identity {
	if f.exists {
		return f.topology.Identity()
	}
	for i := range f.databases {
		if c := f.databases[i].cluster; c != nil && c.Format == topology.Format1 {
			return topology.Identity{Format: topology.Format1}
		}
	}
	for i := range f.caches {
		switch m := f.caches[i].marker; {
		case f.cfg.Catalog.DSN != "":
		case m.Cluster != "" && m.Scope == deployment.Scope(f.cfg):
			return m.Identity()
		case m.Cluster == "" && m.Epoch > 0:
			return topology.Identity{Format: topology.Format1}
		}
	}
	return f.topology.Identity()
}

func (f *facts) describeServers() []Server {
	servers := []Server{}
	for i := range f.caches {
		if c := &f.caches[i]; c.err == nil && c.facts.RunID != "" {
			what := fmt.Sprintf("%s at %s, %s in database 0", c.product, c.Addr, c.keys.describe(c.keys.all))
			if len(c.others) > 0 {
				what += ", and keys in " + display.Count(len(c.others), "other database")
			}
			servers = append(servers, Server{c.Name, what})
		}
	}
	for i := range f.databases {
		if db := &f.databases[i]; db.Release != "" {
			what := fmt.Sprintf("PostgreSQL %s at %s, database %s, role %s", db.Release, db.at.addr(), db.Database,
				db.Role)
			if db.shard && db.catalog {
				what += "; also the catalog"
			}
			servers = append(servers, Server{db.name, what})
		}
	}
	return servers
}

// judgeTopology reports why the topology is not known, unless the catalog has a fault that explains it, and where the
// file differs from it.
func (f *facts) judgeTopology(all *findings) {
	explained := slices.ContainsFunc(f.databases, func(db database) bool {
		return db.catalog && (db.err != nil || !db.usable())
	})
	switch {
	case f.topologyErr == nil, explained:
	case f.cfg.Catalog.DSN == "":
		all.add(Warning, "topology", "", "the topology in data_dir is unreadable, and the start will replace it",
			display.OneLine(f.topologyErr.Error())).shell("", "ls -l "+display.ShellWord(f.cfg.DataDir))
	default:
		all.add(Fault, "topology", catalogName,
			"the cluster's topology cannot be read; a newer ringside may have written it",
			display.OneLine(f.topologyErr.Error())).shell("", "ringside version")
	}
	const ignored = "the file lists servers that the cluster does not have, and they are not used; " +
		"delete one that you have removed from the file, and add a new one to the cluster"
	for _, c := range f.cfg.Caches {
		switch i := f.topology.CacheIndex(c.Name); {
		case i < 0 && c.Sentinel != nil:
			all.add(Warning, "unlisted", "", ignored, c.Name).cure(f.ask("cache", "add", c.Name, "--wait"))
		case i < 0:
			all.add(Warning, "unlisted", "", ignored, c.Name).
				cure(f.ask("cache", "add", c.Name, c.Addr, "--wait"))
		case c.Sentinel == nil && f.topology.Caches[i].Addr != c.Addr:
			all.add(Warning, "address", c.Name, "the file has another address than the cluster, which counts").
				file(f.caches[i].entry, "addr: "+strconv.Quote(f.topology.Caches[i].Addr)).
				remark("or, if the server has moved, run: " + f.command("cache", "set", c.Name, "--addr", c.Addr))
		}
	}
	for _, sh := range f.cfg.Shards {
		if f.topology.ShardIndex(sh.Name) < 0 {
			all.add(Warning, "unlisted", "", ignored, sh.Name).
				cure(f.askTo("with --copy-schema, if it lacks the tables", "shard", "add", sh.Name, sh.DSN.Bare(), "--wait"))
		}
	}
}

// ask returns the cure that is a command to the configuration's sidecar.
func (f *facts) ask(words ...string) Cure {
	return Cure{Language: Shell, Later: !f.machine.running, Commands: []string{f.command(words...)}}
}

// command returns a command with the flag that gives it the address and the token of the configuration's sidecar.
func (f *facts) command(words ...string) string {
	if f.cfg.Admin.Token != "" || deployment.AdminAddr(f.cfg) != config.Default().Admin.Listen {
		words = append(slices.Clip(words), "-c", f.file)
	}
	return display.Command(words...)
}

// socketName proposes a name for a listener's socket. PostgreSQL's clients find theirs only by its port.
func socketName(entry string) string {
	if entry == "postgres" {
		return ".s.PGSQL.6432"
	}
	return "ringside.sock"
}

func (f *facts) judgeMachine(all *findings) {
	guarded := slices.ContainsFunc(f.caches, func(c cacheServer) bool { return c.err == nil && c.access.Password != "" })
	if guarded && f.cfg.Redis.Password == "" && !strings.HasPrefix(f.cfg.Redis.Listen, "unix:") {
		all.add(Warning, "no_password", "", "Redis wants a password, but the sidecar is open to every local user",
			f.cfg.Redis.Listen).
			file("redis", `password: "env:RINGSIDE_PASSWORD"`).remark("with the application's password in that variable")
	}
	m := &f.machine
	for _, l := range m.listeners {
		addr, notIP := netip.ParseAddrPort(l.addr)
		inUse := errors.Is(l.err, syscall.EADDRINUSE)
		switch {
		case l.err == nil, inUse && m.running:
		case notIP != nil:
			all.add(Fault, "listen", "", "the sidecar cannot listen at its socket", l.err.Error()).
				file(l.entry, `listen: "unix:/tmp/`+socketName(l.entry)+`"`)
		case inUse:
			other := netip.AddrPortFrom(addr.Addr(), addr.Port()%65000+10)
			all.add(Fault, "listen", "", "another process has the sidecar's addresses; stop it, or choose others",
				l.addr).
				file(l.entry, "listen: "+strconv.Quote(other.String()))
		default:
			all.add(Fault, "listen", "", "the sidecar cannot listen at its addresses", l.err.Error()).
				file(l.entry, fmt.Sprintf(`listen: "127.0.0.1:%d"`, max(addr.Port(), addr.Port()%1024+6000)))
		}
		switch {
		case notIP != nil, addr.Addr().IsLoopback(), l.entry == "postgres": // beyond loopback, that requires TLS
		case l.entry == "admin": // on loopback, a pod would fail its probes
			all.add(Warning, "exposed", "", "other machines can connect to the admin port, and its token travels "+
				"unencrypted; let a firewall or a NetworkPolicy admit only probes, monitoring and operators", l.addr)
		case l.entry != "gossip":
			all.add(Warning, "exposed", "", "other machines can connect, and passwords and data travel unencrypted",
				l.addr).
				file(l.entry, fmt.Sprintf(`listen: "127.0.0.1:%d"`, addr.Port()))
		case len(f.cfg.Gossip.Keys) == 0:
			all.add(Warning, "gossip", "", "gossip has no key, so any machine that reaches it can join the cluster",
				l.addr).
				shell("", "export GOSSIP_KEY=$(openssl rand -base64 32)").remark("and give all sidecars that key").
				file("gossip", `keys: ["env:GOSSIP_KEY"]`)
		}
	}
	for _, text := range f.cfg.Warnings() { // each names its line and its cure
		all.add(Warning, "file", "", text)
	}
	if text := f.cfg.Solitude(); text != "" {
		all.add(Warning, "gossip", "", text).file("gossip", `join: ["HOST:PORT"]`).remark("naming another sidecar")
	}
	if m.dataDirErr != nil {
		all.add(Warning, "data_dir", "",
			"this user cannot write data_dir, so a sidecar of this user keeps no topology for its next start",
			m.dataDirErr.Error()).
			shell("root", fmt.Sprintf("install -d -m 700 -o %d %s", m.uid, display.ShellWord(f.cfg.DataDir)))
	}
}

// installs lists what the next start will put on the servers that have answered.
func (f *facts) installs(usable []*database) []Install {
	list := []Install{}
	add := func(server, what string) {
		if i := slices.IndexFunc(list, func(in Install) bool { return in.What == what }); i >= 0 {
			list[i].Servers = append(list[i].Servers, server)
		} else {
			list = append(list, Install{[]string{server}, what})
		}
	}
	for i := range f.caches {
		if c := &f.caches[i]; c.err == nil && c.facts.RunID != "" && c.marker.Epoch == 0 {
			add(c.Name, "keys that begin with rs: in database 0 (markers, and cached rows with a TTL)")
		}
	}
	for _, db := range usable {
		if db.catalog && (db.Schema == nil || !db.Schema.AsCatalog) {
			add(db.name, "the catalog's tables, in the schema ringside")
		}
		if db.shard && (db.Schema == nil || !db.Schema.AsShard) {
			add(db.name, "a shard's tables and functions, in the schema ringside, and one large object")
			add(db.name, "the right to read those, for the database's owner and roles that can read all your tables")
			if f.cfg.Postgres == nil && db.mayCascade() {
				add(db.name, "triggers on those tables of keyspaces that your foreign keys and triggers change")
			}
			if db.cachesNew {
				add(db.name, "a trigger on each cached table: all that can be cached, also later ones")
			} else if len(db.cached) > 0 {
				add(db.name, "a trigger on each cached table: "+abridge(db.cached, shownItems))
			}
			if db.Role == "ringside" {
				add(db.name, "search_path = public for the role ringside in this database, unless its path is set")
			}
		}
		if db.shard && f.cfg.Postgres != nil && (db.Schema == nil || !db.Schema.ForSQL) {
			add(db.name, "triggers on sharded tables and on those of keyspaces, and USAGE on the schema ringside for the "+
				"SQL port's users")
		}
		var tables []string
		for _, ks := range db.keyspaces {
			if p := db.publication.Tables[ks.Name]; f.follows(db) && !p.Published &&
				db.served[ks.Name].table != nil {
				tables = append(tables, ks.Table)
			}
		}
		if len(tables) > 0 {
			add(db.name, "the publication ringside, of "+abridge(each.Distinct(tables), shownItems))
		}
		if f.follows(db) && f.ownSlot(db).Name == "" {
			add(db.name, "a replication slot, which retains WAL while no sidecar runs")
		}
	}
	return list
}

func (f *facts) summary(r *Report) string {
	counts := fmt.Sprintf("%s, %s, %s", display.Count(r.Count(Fault), "fault"),
		display.Count(r.Count(Warning), "warning"),
		display.Count(r.Count(Note), "note"))
	needsSidecar := func(c Cure) bool { return c.Later }
	curableNow := slices.ContainsFunc(r.Findings, func(x Finding) bool {
		return x.Level == Fault && !slices.ContainsFunc(x.Cures, needsSidecar)
	})
	file := display.ShellWord(f.file)
	switch faulty := r.Count(Fault) > 0; {
	case curableNow:
		return counts + ". Next: fix each fault, then run: ringside doctor -c " + file
	case faulty:
		return counts + ". Next: the fixes need a running sidecar, so run: ringside serve -c " + file
	case f.machine.running:
		return counts + ". Next: " + f.command("status")
	}
	return counts + ". Next: ringside serve -c " + file
}

var notInVariable = regexp.MustCompile(`\W`)

// variable proposes the name of an environment variable for a secret of a server, such as DSN_S1.
func variable(key, server string) string {
	return strings.ToUpper(key + "_" + notInVariable.ReplaceAllString(server, "_"))
}
