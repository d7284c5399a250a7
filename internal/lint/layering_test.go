package lint

import (
	"slices"
	"testing"
)

// A place is what the house rules say of one package, or of a folder of them when its path ends in "/...".
type place struct {
	floor int
	// may are the packages of this module that its production code may import. Tests may also import any lower
	// floor and the real servers.
	may []string
	why string // why it may import no more
}

// together are what tests of a package may import besides, because they search through what several packages decide
// together.
func together() map[string][]string {
	return map[string][]string{
		"cache":                      {"sidecar/topology"},
		"internal/sql/plan/point":    {"internal/sql/plan"},
		"internal/sql/plan":          {"internal/sql/plan/insert", "internal/sql/plan/scatter"},
		"sidecar/internal/rows":      {"sidecar/internal/reconcile"},
		"sidecar/internal/reconcile": {"sidecar/internal/rows"},
	}
}

// common are the packages of floor 0 that every package outside that floor may import, so that none has its own copy.
func common() []string {
	return []string{"internal/wait", "internal/dial", "internal/redisinfo", "internal/pgcatalog", "internal/display", "internal/each",
		"internal/enrolment", "internal/cacheprobe", "internal/unfollowed", "internal/finding"}
}

// beside is the floor of the packages that are no part of what serves; only programs and tests import them.
const beside = -1

// The top floors.
const (
	wiring   = 10
	programs = 11
)

func floors() map[string]place {
	const (
		pure    = "pure packages know nothing of the rest, so that everything else may stand on them"
		single  = "packages of floor 2 do one thing each and never import each other; what they share is on a lower floor"
		narrow  = "it sees the topology and the small interfaces that it declares itself, so that it can be tested without the rest"
		splits  = "it is pure: the endpoint runs what it plans"
		offline = "it judges servers by the sidecar's own rules, and needs no running sidecar"
	)
	bound := []string{"internal/sql/syntax", "internal/sql/bind"}
	const partOfTxn = "it owns its state and is given facts, so that it can be tested on scripted sessions without a transaction"
	onSessions := append([]string{
		"internal/sql/sqlerr", "internal/sql/wire", "sidecar/pgwire/internal/backend", "sidecar/pgwire/internal/task",
	}, bound...)
	serving := []string{
		"ring", "resp", "shard", "shard/keyspace", "internal/evloop", "internal/failpoint", "sidecar/internal/heat", "internal/nearcache", "sidecar/topology", "sidecar/config", "cache", "membership",
		"shard/catalog", "shard/origin", "shard/cdc", "shard/mover", "sidecar/proxy", "sidecar/handover", "sidecar/admin",
		"sidecar/pgwire",
	}
	services := []string{
		"sidecar/internal/rowroute", "sidecar/internal/peers", "sidecar/internal/feed", "sidecar/internal/rows", "sidecar/internal/reconcile",
		"sidecar/internal/tables", "sidecar/internal/databases", "sidecar/internal/shardload", "sidecar/internal/balancer",
		"internal/deployment", "sidecar/internal/sqlstats", "internal/ids", "sidecar/internal/failover", "sidecar/internal/restorepoint",
		"internal/tabletoken", "internal/unique", "internal/check", "sidecar/internal/fitness", "internal/sentinel",
		"internal/rehearsal", "internal/durability", "internal/movepause", "internal/schema", "internal/keyplace", "internal/twempool",
		"sidecar/internal/cacheload", "sidecar/internal/shares", "internal/topologycopy", "internal/pollrelay",
		"sidecar/internal/cleanrestart",
	}
	return map[string]place{
		".":                                {0, nil, "the root holds no code"},
		"ring":                             {0, nil, pure},
		"ring/simulate":                    {2, []string{"ring"}, single + "; it works on paper"},
		"resp":                             {0, nil, pure},
		"shard/internal/pollsql":           {1, nil, pure},
		"shard":                            {0, nil, pure},
		"shard/keyspace":                   {0, []string{"ring", "shard"}, pure},
		"internal/evloop":                  {1, nil, "the event loop knows no Redis and no ring"},
		"internal/tabletoken":              {1, []string{"ring", "shard/keyspace"}, "readers, writers and the shards agree on its names"},
		"internal/twempool":                {0, nil, pure},
		"sidecar/topology/internal/record": {1, []string{"internal/twempool"}, "it has only the types of a topology's parts"},
		"internal/keyplace":                {3, []string{"ring", "sidecar/topology", "internal/twempool"}, "all who look for a plain key stand on it"},
		"internal/enrolment":               {0, nil, pure},
		"sidecar/topology":                 {2, []string{"sidecar/topology/internal/record", "internal/twempool", "internal/tabletoken", "ring", "shard", "shard/keyspace", "internal/nearcache"}, single},
		"sidecar/config":                   {2, []string{"sidecar/config/internal/section", "internal/twempool", "internal/cachepolicy", "shard/keyspace", "internal/nearcache"}, single + "; each component has its own Config, which sidecar fills"},
		"cache":                            {2, []string{"internal/evloop", "internal/panics", "shard", "shard/keyspace", "internal/failpoint"}, single + "; a cache knows neither placement nor PostgreSQL"},
		"membership":                       {2, []string{"shard", "internal/failpoint"}, single + "; a list of members is not a placement"},
		"shard/catalog":                    {2, []string{"internal/pgpool", "ring", "shard", "internal/failpoint"}, single},
		"shard/origin":                     {2, []string{"internal/pollrelay", "internal/schema", "internal/sql/cacheable", "shard/internal/pollsql", "internal/pgcatalog/fetch", "internal/tabletoken", "shard/internal/ownership", "internal/panics", "internal/pgpool", "ring", "shard", "shard/keyspace", "internal/failpoint", "internal/sql/bind"}, single},
		"shard/cdc":                        {2, []string{"shard/internal/pollsql", "internal/tabletoken", "internal/pgcatalog/fetch", "internal/pgpool", "shard", "shard/keyspace", "internal/failpoint"}, single + "; it tells of changes and knows no cache"},
		"internal/pollrelay":               {1, nil, "it passes bytes, and knows neither shards nor topologies"},
		"internal/durability":              {1, nil, "it asks a Redis server what it keeps, and decides nothing"},
		"internal/sentinel":                {1, nil, "it asks Sentinels, and decides nothing"},
		"sidecar/internal/keycopy":         {2, nil, single + "; it copies one key between two servers and knows no ring"},
		"shard/mover":                      {3, []string{"internal/movepause", "internal/check", "internal/pgcatalog/fetch", "internal/tabletoken", "internal/failpoint", "shard/internal/ownership", "shard/internal/standby", "internal/pgpool", "ring", "shard", "shard/keyspace", "shard/catalog", "shard/origin", "shard/cdc"}, "a move concerns shards only"},
		"sidecar/proxy":                    {4, []string{"sidecar/proxy/internal/settings", "internal/keyplace", "internal/twempool", "sidecar/internal/shares", "internal/resultcache", "internal/tabletoken", "internal/panics", "sidecar/internal/rowroute", "sidecar/internal/vnodetable", "ring", "resp", "shard", "shard/keyspace", "internal/evloop", "internal/failpoint", "sidecar/internal/heat", "internal/nearcache", "sidecar/internal/fleetinfo", "sidecar/internal/sqlstats", "sidecar/topology", "cache"}, narrow},
		"sidecar/handover":                 {4, []string{"internal/keyplace", "ring", "sidecar/topology", "cache", "sidecar/internal/keycopy", "internal/durability", "internal/failpoint"}, "it carries plain keys between cache servers and knows no client, no row and no shard"},
		"sidecar/admin":                    {4, []string{"internal/keyplace", "sidecar/internal/shares", "sidecar/admin/internal/payload", "ring", "shard", "shard/keyspace", "internal/nearcache", "sidecar/topology", "sidecar/config"}, narrow + "; the rules for names and weights are the configuration's"},
		"shard/internal/ownership":         {1, []string{"ring", "shard"}, "it compares owners with the map and changes nothing"},
		"shard/internal/standby":           {2, []string{"internal/pgpool"}, "it asks one server and knows no shard"},
		"internal/movepause":               {1, []string{"ring"}, "the mover and the SQL port use it, without importing each other"},
		"sidecar/internal/vnodetable":      {1, []string{"ring"}, "it packs a table and knows no topology"},
		"internal/pgpool":                  {1, []string{"shard", "internal/failpoint"}, "sessions know no row, table or view, so that any front end can hold one"},
		"sidecar/internal/rowroute": {3, []string{"internal/tabletoken", "ring", "shard", "shard/keyspace", "cache", "sidecar/topology", "sidecar/internal/vnodetable"},
			"the freshness rule is pure, and every reader of cached rows stands on it"},
		"internal/schema": {1, []string{"internal/panics", "shard"},
			"it publishes snapshots, and knows none of its subscribers"},
		"internal/each":          {0, nil, pure},
		"internal/sql/syntax":    {0, nil, "it scans, parses and prints, and knows no schema"},
		"internal/sql/bind":      {1, []string{"ring", "internal/sql/syntax"}, "it is pure: names and values in, what they stand for out"},
		"internal/sql/cacheable": {1, []string{"internal/sql/syntax"}, "it is pure: a statement and a catalog in, a verdict out"},
		"internal/cachepolicy":   {1, nil, "it is pure: counts in, a choice out"},
		"internal/resultcache":   {2, []string{"shard/keyspace", "internal/cachepolicy"}, "both front ends use it, without importing each other"},
		"sidecar/pgwire/internal/results": {6, []string{
			"internal/schema", "sidecar/topology", "sidecar/internal/sqlstats", "sidecar/pgwire/internal/task", "internal/evloop", "internal/panics",
			"internal/sql/bind", "internal/sql/plan",
			"internal/resultcache", "internal/tabletoken", "internal/sql/cacheable", "internal/sql/exec", "internal/sql/sqlerr", "internal/sql/wire",
			"sidecar/pgwire/internal/backend",
		}, "it knows statements and tokens, and no transaction"},
		"internal/sql/plan":         {2, append([]string{"internal/sql/cacheable"}, bound...), "it is pure: a statement in, its effects and its route out"},
		"internal/sql/plan/scatter": {2, bound, splits},
		"internal/sql/plan/insert":  {2, bound, splits},
		"internal/sql/plan/copying": {2, bound, splits},
		"internal/sql/plan/point": {2, append([]string{"shard/keyspace"}, bound...),
			"it is pure: a statement and a cached row in, the answer out"},
		"internal/unique": {3, []string{"internal/panics", "ring", "shard/origin", "sidecar/topology"}, "both front ends check their writes by it"},
		"internal/wait":   {0, nil, pure},
		"internal/ids":    {3, []string{"ring", "shard/keyspace", "sidecar/topology"}, "both front ends draw ids from it"},
		"sidecar/internal/cleanrestart": {3, []string{"cache", "shard", "shard/origin", "sidecar/topology"},
			"it compares a shard with a cache server, and commits no topology"},
		"sidecar/internal/failover": {3, []string{"shard", "shard/keyspace", "shard/origin", "sidecar/topology"},
			"it works on the shards, and knows no client"},
		"cmd/ringside/internal/schemacopy": {4, []string{"shard/origin", "internal/display", "internal/pgpool"},
			"it works on two databases, and knows no sidecar"},
		"sidecar/internal/shares":         {1, []string{"ring"}, "all that shows shares takes them from it"},
		"sidecar/internal/cacheload":      {1, nil, "the prober and the Redis port fill it, and it decides nothing"},
		"sidecar/internal/sqlstats":       {1, nil, "the endpoint fills it and others show it, without importing each other"},
		"sidecar/config/internal/section": {1, nil, "it has only the types of the file's sections"},
		"sidecar/proxy/internal/settings": {1, []string{"resp"}, "it has only the configuration of the Redis port"},
		"sidecar/admin/internal/payload":  {1, nil, "it has only the types of requests and answers"},
		"sidecar/pgwire/internal/login":   {1, nil, "it authenticates a connection and knows no shard"},
		"sidecar/pgwire/internal/console": {2, []string{"sidecar/internal/sqlstats"}, single},
		"sidecar/pgwire/internal/sqlpool": {3, []string{"shard", "internal/evloop", "internal/pgpool"},
			"it hands out sessions and knows no statement"},
		"sidecar/pgwire/internal/deadlock": {3, []string{"shard/origin", "internal/pgpool"}, "it knows waits, and no statement"},
		"sidecar/pgwire/internal/schemas":  {3, []string{"internal/schema", "internal/panics", "internal/sql/bind", "sidecar/topology"}, narrow},
		"internal/sql/sqlerr":              {1, []string{"shard", "internal/sql/syntax"}, "it is pure: an error in, a SQLSTATE out"},
		"internal/sql/memory":              {2, []string{"internal/sql/sqlerr"}, "it counts bytes, and knows no statement"},
		"internal/sql/wire":                {2, []string{"internal/sql/bind", "internal/sql/sqlerr"}, "it knows messages, and no socket"},
		"sidecar/pgwire/internal/task":     {2, []string{"internal/evloop", "internal/failpoint", "internal/panics", "internal/sql/sqlerr"}, "it waits, and knows no message"},
		"internal/sql/exec": {4, append([]string{
			"ring", "shard/origin", "sidecar/topology", "internal/ids", "internal/unique", "internal/sql/memory", "internal/sql/sqlerr", "internal/sql/wire", "internal/sql/plan",
			"internal/sql/plan/copying", "internal/sql/plan/insert", "internal/sql/plan/scatter",
		}, bound...), "operators know no socket, so that a fake can count their round trips"},
		"sidecar/pgwire/internal/backend": {5, []string{
			"shard", "shard/origin", "sidecar/topology", "internal/evloop", "internal/failpoint", "internal/panics", "internal/pgpool",
			"internal/sql/exec", "internal/sql/sqlerr", "internal/sql/wire", "sidecar/pgwire/internal/task",
		}, "it knows the protocol of one session, and no transaction"},
		"sidecar/pgwire/internal/commit": {6, append([]string{
			"shard", "shard/origin", "sidecar/internal/sqlstats", "sidecar/pgwire/internal/sqlpool",
			"internal/evloop", "internal/panics", "internal/pgpool", "internal/tabletoken", "internal/sql/plan",
		}, onSessions...), partOfTxn},
		"sidecar/pgwire/internal/listen": {6, onSessions, partOfTxn},
		"sidecar/pgwire/internal/plain": {6, append([]string{
			"shard/keyspace", "shard/origin", "sidecar/topology", "internal/enrolment", "internal/tabletoken",
		}, onSessions...), partOfTxn},
		"sidecar/pgwire/internal/replicas": {6, append([]string{
			"shard", "internal/evloop", "internal/pgpool", "sidecar/internal/sqlstats", "sidecar/pgwire/internal/sqlpool",
		}, onSessions...), partOfTxn},
		"sidecar/pgwire/internal/rest": {6, append([]string{"ring", "sidecar/topology"}, onSessions...), partOfTxn},
		"sidecar/pgwire/internal/sequences": {6, append([]string{
			"shard", "sidecar/topology", "internal/check", "internal/evloop", "internal/ids", "internal/sql/exec", "internal/sql/plan",
		}, onSessions...), partOfTxn},
		"sidecar/pgwire/internal/ddl": {6, append([]string{
			"shard", "shard/keyspace", "shard/origin", "sidecar/topology", "internal/check", "internal/tabletoken", "internal/sql/exec", "internal/sql/plan",
		}, onSessions...), partOfTxn},
		"sidecar/pgwire/internal/scripted": {beside, append([]string{"internal/evloop", "internal/pgpool", "internal/rig"}, onSessions...),
			"the tests of a transaction's parts import it, so it imports none of them"},
		"sidecar/pgwire/internal/txn": {7, append([]string{
			"sidecar/pgwire/internal/commit", "sidecar/pgwire/internal/ddl", "sidecar/pgwire/internal/sequences", "sidecar/pgwire/internal/listen",
			"internal/unique", "internal/sql/cacheable", "internal/movepause",
			"sidecar/pgwire/internal/deadlock", "sidecar/pgwire/internal/plain", "sidecar/pgwire/internal/rest",
			"sidecar/pgwire/internal/replicas",
			"shard", "shard/keyspace", "shard/origin", "sidecar/topology", "sidecar/internal/sqlstats",
			"internal/evloop", "internal/failpoint", "internal/ids", "internal/panics", "internal/pgpool",
			"internal/sql/exec", "internal/sql/memory", "internal/sql/plan", "internal/sql/plan/insert", "internal/sql/sqlerr", "internal/sql/wire",
			"sidecar/pgwire/internal/backend", "sidecar/pgwire/internal/schemas", "sidecar/pgwire/internal/sqlpool", "sidecar/pgwire/internal/task",
		}, bound...), "it knows statements and sessions, and no message of a client"},
		"sidecar/pgwire": {8, append([]string{
			"internal/schema", "internal/resultcache", "sidecar/pgwire/internal/results", "internal/movepause",
			"sidecar/pgwire/internal/replicas", "internal/cachepolicy",
			"ring", "shard", "shard/keyspace", "shard/origin", "sidecar/topology", "sidecar/internal/sqlstats",
			"internal/evloop", "internal/failpoint", "internal/ids", "internal/panics", "sidecar/internal/rowroute",
			"internal/sql/exec", "internal/sql/memory", "internal/sql/plan", "internal/sql/plan/point", "internal/sql/sqlerr", "internal/sql/wire",
			"sidecar/pgwire/internal/backend", "sidecar/pgwire/internal/console", "sidecar/pgwire/internal/login", "sidecar/pgwire/internal/schemas",
			"sidecar/pgwire/internal/sqlpool", "sidecar/pgwire/internal/task", "sidecar/pgwire/internal/txn", "sidecar/pgwire/internal/deadlock",
		}, bound...), narrow},
		"sidecar/internal/peers": {3, []string{"shard", "internal/pgpool", "internal/pollrelay", "membership", "shard/keyspace", "shard/origin", "sidecar/config", "sidecar/topology"},
			"it counts sidecars and acts on no topology"},
		"sidecar/internal/feed": {4, []string{
			"cache", "membership", "shard", "shard/catalog", "shard/origin", "sidecar/config", "sidecar/topology", "sidecar/internal/peers",
			"internal/deployment", "internal/topologycopy",
		}, "it publishes topologies and does not know which components use them"},
		"sidecar/internal/rows": {5, []string{
			"internal/panics", "internal/tabletoken", "internal/unique",
			"ring", "cache", "shard", "shard/keyspace", "shard/origin", "shard/cdc", "sidecar/topology",
			"internal/failpoint", "sidecar/internal/heat", "internal/nearcache", "sidecar/internal/rowroute", "sidecar/internal/feed", "sidecar/internal/shardload",
			"internal/pgpool",
		}, "every front end calls the row service, so it imports none of them"},
		"sidecar/internal/reconcile": {5, []string{
			"ring", "cache", "membership", "shard", "shard/keyspace", "shard/catalog", "shard/origin", "sidecar/config",
			"sidecar/topology", "sidecar/handover", "internal/failpoint", "internal/nearcache", "sidecar/internal/rowroute", "sidecar/internal/feed",
			"internal/sentinel", "internal/durability", "sidecar/internal/cacheload", "internal/keyplace", "internal/twempool",
			"internal/resultcache", "internal/cachepolicy", "internal/tabletoken", "sidecar/internal/cleanrestart",
		}, "it works in the background and knows no client and no operator"},
		"sidecar/internal/fitness": {4, []string{"internal/check", "internal/pgcatalog/fetch", "internal/pgpool", "shard/keyspace", "sidecar/topology"},
			"it reads the shards and judges them, and changes nothing"},
		"sidecar/internal/tables": {5, []string{
			"sidecar/internal/fitness", "internal/cachepolicy",
			"ring", "shard", "shard/keyspace", "shard/catalog", "shard/origin", "shard/mover", "sidecar/topology",
			"sidecar/internal/feed", "internal/tabletoken",
		}, "it keeps the records of tables and knows no cache, no client and no operator"},
		"sidecar/internal/databases": {5, []string{"ring", "cache", "shard/catalog", "sidecar/topology", "sidecar/internal/feed"},
			"it chooses the servers of whole databases, and knows no client and no operator"},
		"sidecar/internal/restorepoint": {5, []string{"shard/origin", "internal/pgpool"},
			"it knows databases, and no topology"},
		"sidecar/internal/shardload": {4, []string{"ring", "shard", "shard/keyspace", "sidecar/internal/heat", "sidecar/topology"},
			"it counts requests and acts on none"},
		"sidecar/internal/balancer": {5, []string{
			"ring", "shard", "shard/catalog", "shard/mover", "sidecar/admin", "sidecar/topology", "internal/display",
			"sidecar/internal/shardload",
		}, "it decides on moves, and leaves them to the mover"},
		"internal/topologycopy": {3, []string{"cache", "sidecar/config", "sidecar/topology"},
			"it stores and finds topologies, and publishes none"},
		"internal/deployment": {3, []string{"internal/twempool", "cache", "internal/sentinel", "internal/pgpool", "shard/origin", "sidecar/config", "sidecar/topology"},
			"it opens connections as a sidecar would, and writes nothing"},
		"cmd/ringside/internal/propose": {4, []string{
			"internal/topologycopy", "internal/twempool", "internal/check", "internal/pgcatalog/fetch",
			"cache", "shard", "shard/cdc", "shard/keyspace", "shard/origin", "sidecar/config", "sidecar/topology",
			"internal/deployment", "internal/display", "internal/sentinel", "internal/cachepolicy",
		}, offline},
		"cmd/ringside/internal/fork": {5, []string{
			"ring", "cache", "shard", "shard/cdc", "shard/origin", "sidecar/config", "sidecar/topology", "sidecar/handover",
			"internal/deployment", "internal/durability", "internal/pgpool",
		}, offline},
		"cmd/ringside/internal/uninstall": {4, []string{
			"internal/keyplace", "internal/topologycopy", "internal/resultcache", "cache", "shard", "shard/cdc", "shard/origin", "sidecar/config", "sidecar/topology", "internal/deployment",
			"internal/display", "internal/pgpool",
		}, offline},
		"internal/rehearsal": {5, append([]string{
			"internal/panics", "internal/sql/exec", "internal/sql/plan", "internal/sql/plan/insert", "internal/sql/plan/scatter",
			"internal/sql/sqlerr", "internal/sql/wire", "sidecar/admin", "sidecar/topology",
		}, bound...), "it is pure, and routes by the SQL port's own planners"},
		"cmd/ringside/internal/doctor": {6, []string{
			"internal/topologycopy", "internal/keyplace", "internal/rehearsal", "sidecar/admin", "internal/durability",
			"internal/check", "internal/pgcatalog/fetch",
			"ring", "cache", "shard", "shard/cdc", "shard/keyspace", "shard/origin", "sidecar/config", "sidecar/handover",
			"sidecar/topology", "cmd/ringside/internal/adminclient", "internal/deployment", "internal/display", "internal/pgpool",
			"internal/sentinel",
		}, offline},
		"cmd/ringside/internal/forecast": {3, append([]string{
			"internal/cachepolicy", "internal/sql/cacheable", "internal/sql/plan",
		}, bound...), offline},
		"sidecar/internal/bootstrap": {9, slices.Concat(serving, services), "it runs before the front ends"},
		"sidecar/internal/operator":  {9, slices.Concat(serving, services, []string{"internal/pgpool"}), "it asks the components, and only the wiring builds them"},
		"sidecar/internal/testrig": {beside, []string{
			"ring", "cache", "shard", "shard/keyspace", "shard/origin", "sidecar/topology", "sidecar/internal/feed",
			"internal/rig", "internal/local/realredis",
		}, "the tests of rows and reconcile import it, so it imports neither"},
		"cmd/ringside/internal/adminclient": {5, []string{"internal/display", "sidecar/admin", "sidecar/topology"}, "it knows the admin API by its types only"},
		"cmd/ringside/internal/top":         {6, []string{"cmd/ringside/internal/adminclient", "internal/display", "sidecar/admin"}, "it shows what the admin API answers"},
		"internal/rig/refpage":              {beside, nil, "it writes pages from what tests hand it"},
		"internal/dial":                     {0, nil, "every package that reaches a server connects through it"},
		"internal/redisinfo":                {0, nil, pure},
		"internal/finding":                  {0, nil, pure},
		"internal/lint":                     {beside, nil, "it reads the repository's files, and runs none of its code"},
		"internal/unfollowed":               {0, nil, pure},
		"internal/cacheprobe":               {0, nil, pure},
		"systemtest/internal/keying":        {beside, []string{"internal/rig", "sidecar/topology"}, "it changes the catalog for tests"},
		"internal/rig/...": {beside, []string{
			"internal/rig/internal/slots", "internal/local/relay", "internal/failpoint", "internal/local/localcluster", "internal/local/realpg", "internal/local/realredis",
		}, "every package's tests import it, and it must not share the mistakes of what they test"},
		"loadtest/internal/bench": {beside, []string{"resp", "internal/local/relay", "internal/local/childproc", "internal/local/realredis", "internal/local/localcluster", "loadtest/gauge"},
			"it runs the program from outside: it must be able to measure any build"},
		"sidecar":      {wiring, slices.Concat(serving, services, []string{"sidecar/internal/bootstrap", "sidecar/internal/operator"}), "it composes what serves, and starts no server of others"},
		"cmd/ringside": {programs, append([]string{"sidecar", "loadtest", "loadtest/page", "cmd/ringside/internal/timeline", "internal/local/localcluster", "ring/simulate", "cmd/ringside/internal/adminclient", "cmd/ringside/internal/top", "internal/display", "internal/local/childproc", "internal/deployment", "cmd/ringside/internal/doctor", "cmd/ringside/internal/forecast", "internal/cachepolicy", "internal/rehearsal", "cmd/ringside/internal/propose", "cmd/ringside/internal/schemacopy", "cmd/ringside/internal/fork", "cmd/ringside/internal/uninstall"}, serving...), "nothing imports a program"},
		"loadtest":     {programs, []string{"ring", "resp", "internal/local/childproc", "internal/local/realredis", "internal/local/twemproxy", "loadtest/gauge", "loadtest/internal/zipf"}, "it looks from outside: it must be able to test another build, and must not share our mistakes"},
		"loadtest/sidebyside": {programs, []string{"loadtest/internal/bench", "resp", "internal/local/localcluster", "internal/local/childproc", "internal/local/realredis", "internal/local/twemproxy", "loadtest/gauge"},
			"it compares programs over the wire: it must be able to measure any build of them"},
		"loadtest/rowcost": {programs, []string{"loadtest/internal/bench", "resp", "internal/local/localcluster", "internal/local/realpg", "loadtest/gauge"},
			"it asks the program and PostgreSQL from outside: it must be able to measure any build"},
		"loadtest/movecost": {programs, []string{"loadtest/internal/bench", "internal/local/localcluster", "loadtest", "loadtest/gauge"},
			"it asks the program from outside: it must be able to measure any build"},
		"loadtest/fullcache": {programs, []string{
			"loadtest/internal/bench", "loadtest/internal/zipf", "loadtest/gauge", "resp",
			"internal/local/localcluster", "internal/local/realredis", "internal/local/twemproxy",
		}, "it compares programs over the wire: it must be able to measure any build"},
		"loadtest/internal/zipf": {beside, nil, "it draws numbers and knows no load"},
		"loadtest/overload": {programs, []string{"loadtest/internal/bench", "resp", "internal/local/realpgbouncer", "internal/local/localcluster", "loadtest/gauge", "sidecar", "sidecar/config"},
			"it measures from outside: it must not share our mistakes. It may run sidecars in its own process, since 40 processes are too many for two processors"},
		"cmd/ringside/internal/timeline": {beside, []string{"loadtest"},
			"it is an application of the SQL port: it must not share our mistakes"},
		"loadtest/page":  {beside, []string{"loadtest"}, "it draws what was measured, and measures nothing"},
		"loadtest/gauge": {beside, []string{"resp"}, "it measures from outside: it must not share our mistakes"},
		"examples/...":   {programs, append([]string{"sidecar"}, serving...), "examples show the API, not the tools of the tests"},
		"systemtest/...": {programs, nil, "it has only tests"},
		"loadtest/scattercost": {programs, []string{"loadtest/internal/bench", "internal/local/localcluster", "loadtest/gauge"},
			"it asks the program and PostgreSQL from outside: it must be able to measure any build"},
		"loadtest/sqlcost": {programs, []string{"loadtest/internal/bench", "internal/tabletoken", "internal/local/realpg", "internal/local/childproc", "internal/local/localcluster", "internal/local/realpgbouncer", "loadtest/gauge"},
			"it compares programs over the wire: it must be able to measure any build"},
		"internal/display":           {0, nil, pure},
		"internal/pgcatalog":         {0, []string{"shard"}, "it has statements and what their rows mean; its callers have the sessions"},
		"internal/pgcatalog/fetch":   {1, nil, "it runs the statements of pgcatalog, and judges nothing"},
		"internal/check":             {2, append([]string{"internal/display", "shard"}, bound...), "it is pure: a description in, findings out"},
		"sidecar/internal/heat":      {0, nil, pure},
		"internal/nearcache":         {0, nil, pure},
		"internal/panics":            {0, nil, "every package that serves clients recovers through it"},
		"sidecar/internal/fleetinfo": {1, nil, pure},
		"internal/failpoint": {0, nil,
			"points of failure are named where they are, and know nothing of it"},
		"systemtest/history": {beside, nil, "it must not share the mistakes of what it judges"},
		"internal/local/localcluster": {beside, []string{"internal/failpoint", "internal/local/childproc", "internal/local/realredis", "internal/local/realpg"},
			"it runs the program from outside, as an operator would"},
		"internal/local/realbrowser": {beside, []string{"internal/local/childproc"},
			"it looks at pages from outside, as people do"},
		"internal/local/childproc":     {beside, nil, "it runs programs and knows none of them"},
		"internal/local/relay":         {beside, nil, "it passes bytes on and knows no protocol"},
		"internal/local/twemproxy":     {beside, []string{"internal/local/childproc"}, "it runs what ringside is compared with"},
		"internal/local/realpgbouncer": {beside, []string{"internal/local/childproc"}, "it must not use what the tests that use it check"},
		"internal/local/realredis":     {beside, []string{"internal/local/childproc"}, "it must not use what the tests that use it check"},
		"internal/local/realpg":        {beside, []string{"internal/local/childproc"}, "it must not use what the tests that use it check"},
	}
}

// An outside rule says which packages may import something that is not of this module.
type outside struct {
	imports []string // an import path, or one and all below it when it ends in "/..."
	by      []string // packages of this module; "x/..." for those below x
	tests   bool     // tests of any package may too
	why     string
}

func outsides() []outside {
	everybodyButPure := []string{
		"internal/...", "sidecar", "sidecar/...", "cache", "membership", "shard/catalog", "shard/origin", "shard/cdc", "shard/mover",
		"shard/internal/...", "cmd/...", "loadtest", "loadtest/...", "examples/...",
	}
	return []outside{
		{[]string{"github.com/jackc/pgx/v5/..."}, []string{"internal/pgcatalog/fetch", "sidecar/internal/fitness", "sidecar/internal/failover", "sidecar/internal/cleanrestart", "internal/deployment", "cmd/ringside/internal/doctor", "cmd/ringside/internal/forecast", "cmd/ringside/internal/propose", "cmd/ringside/internal/uninstall", "shard/catalog", "shard/origin", "shard/cdc", "shard/mover", "shard/internal/ownership", "shard/internal/standby", "internal/pgpool", "sidecar/internal/testrig", "internal/rig", "systemtest/internal/keying", "loadtest/internal/bench", "internal/local/realpg", "internal/local/localcluster", "loadtest", "loadtest/sidebyside", "loadtest/rowcost", "loadtest/overload", "loadtest/sqlcost", "loadtest/scattercost", "cmd/ringside/internal/timeline", "cmd/ringside/internal/schemacopy", "cmd/ringside/internal/fork", "sidecar/internal/restorepoint", "sidecar/pgwire", "sidecar/pgwire/...", "internal/sql/exec", "internal/sql/sqlerr", "internal/sql/wire"}, true,
			"PostgreSQL is spoken where rows, catalog, changes and moves are; others use those packages"},
		{[]string{"github.com/sqlc-dev/oliphant/...", "google.golang.org/protobuf/..."}, []string{"internal/sql/syntax", "internal/sql/bind", "internal/sql/cacheable", "internal/sql/plan", "internal/sql/plan/scatter", "internal/sql/plan/copying", "internal/check", "systemtest/sql"}, false,
			"parse trees stay in the pure packages that read or rewrite statements"},
		{[]string{"github.com/xdg-go/..."}, []string{"sidecar/pgwire/internal/login"}, false, "clients authenticate in one place"},
		{[]string{"github.com/hashicorp/memberlist/..."}, []string{"membership"}, false, "gossip stays behind membership"},
		{[]string{"github.com/redis/go-redis/v9/..."}, []string{"internal/deployment", "internal/topologycopy", "internal/pollrelay", "sidecar/internal/cleanrestart", "cmd/ringside/internal/doctor", "cmd/ringside/internal/propose", "cmd/ringside/internal/uninstall", "cache", "sidecar/internal/keycopy", "internal/sentinel", "internal/durability", "sidecar/handover", "sidecar/internal/databases", "sidecar/internal/testrig", "internal/rig", "loadtest", "loadtest/...", "examples/..."}, true,
			"the data plane speaks Redis itself; go-redis serves the slow path, and as an application's client"},
		{[]string{"github.com/spaolacci/murmur3"}, []string{"ring"}, false, "one package decides where a key is; use ring.Hash"},
		{[]string{"github.com/prometheus/..."}, everybodyButPure, true, "pure packages count nothing"},
		{[]string{"net/http/..."}, []string{"sidecar/admin", "cmd/ringside/internal/adminclient", "internal/local/localcluster", "internal/rig", "cmd/...", "loadtest", "loadtest/...", "examples/..."}, true, "HTTP is served by the admin part alone, and asked by programs"},
		{[]string{"net", "net/url/...", "os/...", "log/...", "syscall", "database/sql/..."}, everybodyButPure, true, "pure packages touch nothing outside the process"},
		{[]string{"github.com/alecthomas/kong/..."}, []string{"cmd/...", "loadtest/..."}, false, "flags are parsed only by programs"},
		{[]string{"go.yaml.in/yaml/..."}, []string{"sidecar/config", "cmd/ringside/internal/propose", "loadtest", "examples"}, false, "one package reads the configuration file, one twemproxy's, one the scenarios of load tests, and one rendered manifests"},
		{[]string{"golang.org/x/sys/..."}, []string{"internal/evloop", "internal/dial", "internal/local/childproc", "internal/local/realredis", "internal/local/realpg", "cmd/ringside/internal/top", "cmd/ringside/internal/doctor", "cmd/..."}, true,
			"system calls stay in the event loop, in the dialer and in what runs child processes; a test may open sockets by the thousand"},
		{[]string{"unsafe"}, []string{"internal/evloop", "internal/rig"}, false,
			"nothing else that serves is so hot that it may give up memory safety; the rig makes the time after a suspension"},
		{[]string{"testing/...", "go.uber.org/goleak/...", "pgregory.net/rapid/..."}, []string{"systemtest/internal/keying", "internal/rig", "internal/rig/refpage", "sidecar/internal/testrig", "sidecar/pgwire/internal/scripted"}, true, "what serves does not link the tools of tests"},
	}
}

// The table itself must keep what it promises: downward only, no import within a floor, and none of a program.
func TestTheTableOfFloorsLeadsDownward(t *testing.T) {
	table := floors()
	for path, p := range table {
		for _, other := range p.may {
			q, ok := placeOf(table, other)
			switch {
			case !ok:
				t.Errorf("%s may import %s, which is not in the table", path, other)
			case q.floor == beside && p.floor != beside && p.floor != programs:
				t.Errorf("%s serves and may import %s", path, other)
			case p.floor == 0 && (path != "shard/keyspace" && path != "internal/pgcatalog" || !slices.Contains([]string{"ring", "shard"}, other)):
				t.Errorf("%s is on floor 0 and may import %s; only shard/keyspace and pgcatalog import their neighbours", path, other)
			case p.floor > 0 && q.floor >= p.floor && other != "loadtest":
				t.Errorf("%s (floor %d) may import %s (floor %d)", path, p.floor, other, q.floor)
			}
		}
	}
}
