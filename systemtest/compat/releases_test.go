package compat

import (
	"regexp"
	"slices"
	"testing"
)

// A release is a commit that users run, with what the tests cannot learn from its build.
type release struct {
	commit string
	format int // of the clusters that it creates
	schema int // that it installs on a shard
	// metricsPage lists all metrics, and metricsEntry matches the part of an entry there that has the names.
	metricsPage  string
	metricsEntry *regexp.Regexp
	// transient are parts of the paths of JSON fields that an answer has only at some moments, so that one tour may
	// meet them and another not.
	transient []string
	samples   samples
}

// samples are items that a release was the first to have. See wantKept.
type samples struct{ flag, key, field, metric string }

// transientFields is release.transient from format 2 on.
var transientFields = []string{
	"/changes .problems", "/changes .cancelling", "/changes .databases[].from", ".handovers[].stopped",
	".servers[].refused", ".keys_stray", ".stray_names", ".records[].obstacle", "keys[].near",
	".shards[].blocker", ".shards[].advice", ".shards[].left", ".databases[].keys.", ".unreachable.",
	"status --json .warnings", "[].seen_by", "[].detail",
	".findings[].servers", ".findings[].items", ".findings[].cures",
}

// releases has the oldest first.
var releases = []release{
	{
		commit: "46e1ff9efaff26fa9c00ed262a47be29018baa89", format: 1, schema: 10,
		metricsPage: "docs/OPERATIONS.md", metricsEntry: regexp.MustCompile("(?m)^\\| `.*? \\| "),
		samples: samples{
			flag:   "cache add: flag --wait-limit with a value",
			key:    ".caches[].tls.server_name",
			field:  "GET /ring/preview .servers[].vnodes_after",
			metric: "ringside_handover_step with the label from",
		},
	},
	{
		commit: "47d60c7a3e288d37f2d655375349357054ab264d", format: 2, schema: 14,
		metricsPage: "docs/METRICS.md", metricsEntry: regexp.MustCompile("(?m)^- `.*?`:"),
		transient: transientFields,
		samples: samples{
			flag:   "table shard: flag --by with a value",
			key:    ".postgres.users[].pool_mode",
			field:  "GET /pools .sql.pools[].user",
			metric: "ringside_balancer_load_ratio with the label shard",
		},
	},
	{
		commit: "03606644b4d2c6ea787c6b2ba9988c44f9a4be05", format: 3, schema: 15,
		metricsPage: "docs/reference/metrics.md", metricsEntry: regexp.MustCompile("(?m)^\\| `.*?` "),
		transient: transientFields,
		samples: samples{
			flag:   "table cache: flag --near with a value",
			key:    ".postgres.result_ttl",
			field:  "GET /tables .tables[].cache.state",
			metric: "ringside_sql_result_hits_total as a counter",
		},
	},
	{
		commit: "156779b59a566b1620c3ec96b4b7734a462b9120", format: 4, schema: 16,
		metricsPage: "docs/reference/metrics.md", metricsEntry: regexp.MustCompile("(?m)^\\| `.*?` "),
		transient: slices.Concat(transientFields, []string{".invalidated_by", ".cache.keyed_only", ".cache.waiting"}),
		samples: samples{
			flag:   "table cache: flag --follow without a value",
			key:    ".postgres.cache_new_tables",
			field:  "GET /tables .tables[].cache.keyed_by",
			metric: "ringside_sql_plain_commits_total as a counter",
		},
	},
}

func (r release) name() string { return r.commit[:7] }

// forEachRelease runs a test for each release, in parallel.
func forEachRelease(t *testing.T, releases []release, test func(t *testing.T, release, present *build)) {
	t.Parallel()
	for _, r := range releases {
		t.Run(r.name(), func(t *testing.T) {
			t.Parallel()
			release, present := builds(t, r)
			test(t, release, present)
		})
	}
}

// `make test-faults` compares only with the newest release, since each takes a minute to compile.
var older, newest = releases[:len(releases)-1], releases[len(releases)-1:]
