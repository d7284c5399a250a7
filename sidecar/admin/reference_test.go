package admin

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"ringside/internal/rig/refpage"
	"ringside/sidecar/topology"
)

func TestReferencePageOfRoutes(t *testing.T) {
	s := newSetup(t, small(t)).server(t)
	s.cfg.Pprof = true
	var page strings.Builder
	page.WriteString("\n## Reading state\n")
	for _, path := range describedPaths(t, s.newRoutes(), getRoutes) {
		fmt.Fprintf(&page, "\n### GET %s\n\n%s\n", path, getRoutes[path].text)
		if fields := getRoutes[path].fields; fields != "" {
			fmt.Fprintf(&page, "\nFields: %s.\n", fields)
		}
	}

	bodies := map[string]string{}
	for path, verb := range s.verbs {
		bodies[path] = example(verb)
	}
	for path, o := range s.orders {
		bodies[path] = strings.ReplaceAll(o.example, " or ", "` or `")
	}
	page.WriteString("\n## Making changes\n\n| POST | Command | Example body | Notes |\n|---|---|---|---|\n")
	for _, path := range describedPaths(t, bodies, postRoutes) {
		route := postRoutes[path]
		link := fmt.Sprintf("[%s](cli.md#%s)", route.command, strings.ReplaceAll(route.command, " ", "-"))
		page.WriteString(refpage.Row("`"+path+"`", link, "`"+bodies[path]+"`", route.notes))
	}

	page.WriteString("\n## Problem kinds\n\n| `kind` | Meaning |\n|---|---|\n" + problemKindRows(t))
	refpage.Check(t, "../../docs/reference/http.md", page.String())
}

// describedPaths returns the served paths in order, and fails unless exactly those are described.
func describedPaths[S, D any](t *testing.T, served map[string]S, described map[string]D) []string {
	t.Helper()
	paths := slices.Sorted(maps.Keys(served))
	if got := slices.Sorted(maps.Keys(described)); !slices.Equal(got, paths) {
		t.Fatalf("the server has the routes\n%v\nand this file describes\n%v", paths, got)
	}
	return paths
}

// problemKindRows makes a table row of each ProblemKind constant and the comment above it.
func problemKindRows(t *testing.T) string {
	constant := regexp.MustCompile(`(?:\t// (.*)\n)?\t\w+ +(?:admin\.)?ProblemKind = "(\w+)"`)
	files, _ := filepath.Glob("*.go") // fails only for a malformed pattern
	internal, _ := filepath.Glob("../internal/operator/*.go")
	var rows []string
	for _, file := range append(files, internal...) {
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, found := range constant.FindAllStringSubmatch(string(source), -1) {
			if found[1] == "" {
				t.Errorf("%s: the kind %s has no comment", file, found[2])
			}
			rows = append(rows, refpage.Row("`"+found[2]+"`", found[1]))
		}
	}
	slices.Sort(rows)
	return strings.Join(rows, "")
}

var getRoutes = map[string]struct{ fields, text string }{
	"/":        {"", "Redirects to `/ring`."},
	"/healthz": {"", "Liveness, as text. Needs no token."},
	"/readyz": {"", "Readiness, as text: 503 while the sidecar starts or stops, and 200 in between, whichever servers are " +
		"down. With the SQL port, the start lasts while the home shard answers but cannot be set up. " +
		"Needs no token, but only a client that may read is told the reason of a 503."},
	"/metrics":      {"", "[Prometheus metrics](metrics.md). Also accepts `admin.metrics_token`."},
	"/debug/pprof/": {"", "Go profiles, if `admin.pprof` is set."},
	"/topology":     {"", "The topology in its canonical, stored form."},
	"/status": {refpage.Fields[Status](),
		"The [problems and warnings](#problem-kinds) of all sidecars, worst first. The status code is 200 either " +
			"way. `cure` says how to fix a problem, and `seen_by` names the sidecars that have it if others do not."},
	"/figures": {refpage.Fields[Figures](),
		"Traffic of the cluster and of each sidecar, in the latest interval of `/history`. A request is a Redis " +
			"command or a SQL statement. -1 means that there was nothing to measure. `silent` names sidecars that did " +
			"not answer within a second. Latency is estimated from histogram buckets, and includes the wait of " +
			"blocking commands. `counted_per_second` is the SQL statements of all kinds and the rows read through the " +
			"Redis port, and `cache_share` is the share of them that the cache answered. `hit_ratio` is only of " +
			"those that looked in the cache.\n\n`caches` covers the last 5 s. Requests, hits and misses are each " +
			"server's own counts for all its clients, without the sidecars' probes; commands inside scripts and the " +
			"reads of a hand-over count. `latency_ms` is the median time of this sidecar's probes. " +
			"`errors_per_second` sums the requests of all sidecars' Redis clients that the server refused or did not " +
			"answer."},
	"/history": {refpage.Fields[historyAnswer](),
		"This sidecar's last 15 minutes as parallel arrays, oldest first. `at` is in Unix milliseconds, `lag_ms` " +
			"is the longest invalidation lag of any shard, and -1 means unknown. `from_cache` of `counted` is the " +
			"`cache_share` of `/figures`."},
	"/ring": {refpage.Fields[ringAnswer](),
		"The [ring page](#the-ring-page) or, with `Accept: application/json`, the ring, which is identical on all " +
			"sidecars. A cache server is `joining`, `active`, `draining` or `down`; `plain_keys` is its effective " +
			"mode and `plain_keys_mode` the configured one. Each of `owners` is the base64 of one little-endian " +
			"16-bit index per vnode, where 65535 means no owner.\n\nFor cache servers, `vnodes`, `share` and `owners` " +
			"place the copies of rows or, in a cluster without shards, the plain keys of database 0, as they are " +
			"once any hand-over is done. With shards, `plain_shares` appears while plain keys lie elsewhere: a " +
			"server that is down keeps them, or database 0 is whole."},
	"/ring/lookup": {refpage.Fields[topology.Location](),
		"Where `key=KEY` is stored. Accepts `database=N`. `keyspace` is `plain` for a plain key, and `cache` is " +
			"empty while its database has no server."},
	"/ring/preview": {refpage.Fields[previewAnswer](),
		"What `add=NAME&weight=W`, `drain=NAME` or `weigh=NAME&weight=W` would move; add `fleet=shard` for " +
			"shards. `wait` says why the change would be refused now, and `collateral` counts vnodes that move " +
			"between uninvolved servers. `moving` is a base64 bitmap in which bit v%8 of byte v/8 stands for vnode v. " +
			"Previews run one at a time, for fewer than 1,024 servers; a busy sidecar answers 503."},
	"/members": {refpage.Fields[MemberList](),
		"The known sidecars, each `alive`, `suspect`, `dead` or `left`."},
	"/pools": {refpage.Fields[PoolList](),
		"This sidecar's shard connections. `blocker` appears while a session blocks others or has a long " +
			"transaction. `sql` appears if the sidecar has a SQL port, with one pool per user and shard; `kept` " +
			"counts sessions that stay with their client between transactions."},
	"/changes": {refpage.Fields[Progress](),
		"Running ring changes, the cache servers' health, and the problems that this sidecar sees. `keys_total` " +
			"estimates what `keys_carried` will be in the end, and `eta_seconds` the time until then; -1 means " +
			"unknown. Deleting the originals comes after that."},
	"/databases": {refpage.Fields[DatabaseList](),
		"All 16 Redis databases, with their key counts by server. `state` is `spread`, `whole`, `moving` or " +
			"`unused`. During a move, `server` is the destination and `from` the source."},
	"/near": {refpage.Fields[NearList](),
		"The near cache's settings and [states](cli.md#near-list). `reads_ms` and `writes_ms` are the leases that " +
			"readers and writers use now, `file_ms` is the one in this sidecar's file, and `obstacle` says what " +
			"blocks a change."},
	"/invalidation": {refpage.Fields[Invalidation](),
		"Each shard's WAL reader (`follower`). `state` is `active` on that sidecar and `standby` on the others. " +
			"`lag_ms` is an upper bound. `reason` says what is wrong, `advice` how to fix it, and `left` which " +
			"keyspaces are not covered."},
	"/verify": {refpage.Fields[Verification](),
		"Compares `sample=N` cached rows with their shards. One check runs at a time, for at most 10,000 rows and " +
			"45 s."},
	"/moves": {refpage.Fields[MoveList](),
		"The parts of recent moves, or of the move `id=N`. `state` is `waiting`, `running`, `done`, `cancelled` " +
			"or `failed`. `sent` is in bytes, `rate` in rows per second, and `eta_seconds` is -1 if unknown."},
	"/moves/plan": {refpage.Fields[MovePlan](),
		"Previews a move. Accepts `by=load`, `vnodes=A-B&to=NAME` or `shard_key=KEY&to=NAME`, and `rate=ROWS`."},
	"/moves/verify": {refpage.Fields[MoveVerification](),
		"The result of [`move verify`](cli.md#move-verify)."},
	"/balancer": {refpage.Fields[BalancerStatus](),
		"The state of the [balancer](cli.md#balancer), with the load that all sidecars report."},
	"/tables": {refpage.Fields[TableList](),
		"The home shard, and each table's kind and [state](cli.md#table-list). " +
			"With `wait`, it answers once no table is being changed, or after 5 s."},
	"/statements": {refpage.Fields[Statements](),
		"The cluster's first `n=20` [shapes of SQL statements](../guides/sql.md#find-slow-statements), up to 100, " +
			"`by=time`, `calls` or `errors`. Sums run from each sidecar's start, and `all` includes the shapes that " +
			"are not listed. `routes` has the calls by route. `hit_ratio` is the share of all calls that the cache " +
			"answered, or -1 if none was looked up. `silent` names sidecars that did not answer within two seconds."},
	"/statements/forms": {refpage.Fields[StatementForms](),
		"The cluster's most frequent queries, as a [rehearsal](../guides/sharding.md#rehearse) routes them: valid SQL " +
			"in which 1, 2 and so on stand for all values, and lists have at most 8 elements. `calls` counts all " +
			"statements, and `queries` those that a form stands for, listed or not."},
	"/hotkeys": {refpage.Fields[HotKeys](),
		"This sidecar's `n=20` busiest keys, from samples, in uses per second. `at_least` excludes the possible " +
			"overcount. `keys` covers database 0, includes cache hits and cuts names to 256 bytes. `tags` sums " +
			"those keys by their hash tag, which is in `key`. The other lists " +
			"count only rows and SQL statements that reach a shard. A script counts as a write unless it is read-only. " +
			"`near` is `near` for a key in the near cache. It is `would_gain` if the near cache could answer 90% of " +
			"the key's uses, and they come more than once per lease and event loop. `near_command` then turns it on, " +
			"for a row's whole keyspace or with a plain key as the prefix."},
}

var postRoutes = map[string]struct{ command, notes string }{
	"/caches/add":       {"cache add", "Also `adopt` and `plain_keys`. Without `addr`, the file gives it."},
	"/caches/drain":     {"cache drain", ""},
	"/caches/weight":    {"cache weight", ""},
	"/caches/remove":    {"cache remove", "Also `lose_keys`."},
	"/caches/set":       {"cache set", "Or `addr`, and perhaps `lose_keys`, in place of `plain_keys`."},
	"/caches/claim":     {"cache claim", ""},
	"/caches/adopt":     {"cache adopt", ""},
	"/caches/cancel":    {"cache cancel", ""},
	"/cluster/upgrade":  {"cluster upgrade", ""},
	"/databases/move":   {"database move", ""},
	"/databases/spread": {"database spread", ""},
	"/near":             {"near", "`off` without `name` turns everything off."},
	"/shards/add":       {"shard add", "Also `direct_dsn`."},
	"/shards/check":     {"shard add", "Only checks, and returns the `home` shard and its `dsn`."},
	"/shards/weight":    {"shard weight", ""},
	"/shards/set":       {"shard set", ""},
	"/shards/remove":    {"shard remove", ""},
	"/shards/attach":    {"shard attach", ""},
	"/tables/shard":     {"table shard", "Takes `table` or `tables`."},
	"/tables/reference": {"table reference", "Takes `table` or `tables`."},
	"/tables/detach":    {"table detach", "Takes `table` or `tables`."},
	"/tables/cache":     {"table cache", "Takes `tables` or `all`. With `all`, `follow` also caches later tables."},
	"/tables/unique":    {"table unique", "With `per_shard` false, the index holds in the cluster again."},
	"/tables/uncache":   {"table uncache", "Takes `tables` or `all`."},
	"/flush":            {"flush", "`keyspace` may name a cached table."},
	"/restore-point":    {"restore-point", ""},
	"/moves/start":      {"move start", "Also `by` and `rate`."},
	"/moves/cancel":     {"move cancel", ""},
	"/moves/repair":     {"move verify", "As `--repair`; lists its changes in `repaired`."},
	"/balancer/on":      {"balancer on", ""},
	"/balancer/off":     {"balancer off", ""},
	"/overrides/set":    {"override set", ""},
	"/overrides/clear":  {"override clear", ""},
}
