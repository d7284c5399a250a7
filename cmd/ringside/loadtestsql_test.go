package main

import (
	"encoding/json"
	"strings"
	"testing"

	"ringside/internal/local/localcluster"
	"ringside/internal/rig"
	"ringside/loadtest"
)

// Guards that the SQL load uses the cache of every sidecar, and leaves nothing behind, also when it is refused.
func TestLoadtestOfTheSQLPorts(t *testing.T) {
	t.Parallel()
	cluster := rig.StartDemo(t, func(o *localcluster.Options) {
		o.Caches, o.Shards, o.Endpoint = 2, 1, &localcluster.Endpoint{}
	})
	ready, err := json.Marshal(readyOf(cluster.Cluster))
	rig.Must(t, err)
	args := []string{"loadtest", "--demo", writeFile(t, "demo.json", string(ready)), "--sql", "--rate", "200",
		"--duration", "4s", "--keys", "5", "--connections", "4", "--request-timeout", "30s", "--json"}
	home := rig.Connect(t, cluster.Shards[0].DSN())
	contents := func() (text string) {
		rig.Must(t, home.QueryRow(t.Context(), `select
			array(select tablename from pg_tables where schemaname = 'public' order by 1)::text ||
			md5(array(select u from users u order by id)::text)`).Scan(&text))
		return text
	}
	before := contents()

	got := ringside(t, nil, append(args, "--token", "wrong")...)
	if got.code != exitFailed || !strings.Contains(got.stderr, "table cache loadtest_") {
		t.Errorf("with a wrong token: %v", got)
	}
	got = ringside(t, nil, args...)
	if got.code != exitDone {
		t.Fatal(got)
	}
	x := rig.Decode[loadtest.Report](t, got.stdout).Results[0]
	if x.Requests != 800 || x.Failed != 0 || x.Writes == 0 || x.Check.Reads != x.Reads {
		t.Errorf("%d requests, %d writes, errors %v; checked %s", x.Requests, x.Writes, x.Errors, x.Check)
	}
	var hits float64
	for _, s := range cluster.Running() {
		own := s.Metric("ringside_sql_result_hits_total")
		if own == 0 {
			t.Errorf("%s had no hit", s.Name)
		}
		hits += own
	}
	if x.ShardReads != 800-hits {
		t.Errorf("the report has %v shard reads beside %v hits, of 800 statements", x.ShardReads, hits)
	}
	if after := contents(); after != before {
		t.Errorf("the database had %s, and now has %s", before, after)
	}
	if list := cluster.First().MustRun("table", "list"); strings.Contains(list, "loadtest_") {
		t.Errorf("records are left:\n%s", list)
	}

	cluster.First().MustRun("table", "cache", "--all", "--follow")
	if got = ringside(t, nil, append(args, "--duration", "1s")...); got.code != exitDone {
		t.Fatal(got)
	}
	rig.Await(t, "a cluster that caches new tables has forgotten them", func() bool {
		return !strings.Contains(cluster.First().MustRun("table", "list"), "loadtest_")
	})
}
