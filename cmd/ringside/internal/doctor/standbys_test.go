package doctor

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"ringside/internal/pgcatalog"
	"ringside/sidecar/config"
)

func TestIdleStandbysAreProposed(t *testing.T) {
	const (
		note     = "note idle_standbys s1: "
		replicas = `shards[0] replicas: ["postgres://app@10.0.0.7:5432/app", "postgres://app@[fd00::8]:5432/app"]`
		switchOn = "postgres replica_reads: true"
		warning  = "warning replica_reads : postgres replica_reads: false"
	)
	list := func(f *facts) { f.cfg.Shards[0].Replicas = []config.DSN{"postgres://app@10.0.0.7/app"} }
	for name, c := range map[string]struct {
		change func(*facts)
		want   []string // as "level kind servers: place command; ..."
	}{
		"neither listed nor switched on": {func(*facts) {}, []string{note + replicas + "; " + switchOn}},
		"only listed":                    {list, []string{note + switchOn}},
		"only switched on": {
			func(f *facts) { f.cfg.Postgres.ReplicaReads = true }, []string{warning, note + replicas},
		},
		"both": {func(f *facts) {
			list(f)
			f.cfg.Postgres.ReplicaReads = true
		}, nil},
		"a role that may not see addresses": {func(f *facts) {
			f.databases[0].Standbys = []pgcatalog.Standby{{Name: "walreceiver"}}
			f.databases[0].ReadsAllStats = false
		}, []string{note + `shards[0] replicas: ["postgres://app@HOST:5432/app"]; ` + switchOn +
			"; s1 grant pg_read_all_stats to app;"}},
		"two shards get one note": {func(f *facts) {
			list(f)
			f.databases[1].Standbys = []pgcatalog.Standby{{Name: "c", Address: "10.0.0.9"}}
			f.databases[1].ReadsAllStats = true
		}, []string{"note idle_standbys s1,s2: " + switchOn +
			`; shards[1] replicas: ["postgres://app@10.0.0.9:5432/app"]`}},
		"listed, with a role that may not see the timeline": {func(f *facts) {
			list(f)
			f.cfg.Postgres.ReplicaReads = true
			f.databases[0].ReadsAllStats = false
		}, []string{"warning replica_role s1: s1 grant pg_read_all_stats to app;"}},
		"no standby":         {func(f *facts) { f.databases[0].Standbys = nil }, nil},
		"no SQL port":        {func(f *facts) { f.cfg.Postgres = nil }, nil},
		"strict consistency": {func(f *facts) { f.cfg.Consistency = "strict" }, nil},
	} {
		f := wellFacts(t)
		f.cfg.Postgres = &config.Postgres{}
		f.databases[0].Standbys = []pgcatalog.Standby{{Name: "a", Address: "10.0.0.7"}, {Name: "b", Address: "fd00::8"}}
		f.databases[0].ReadsAllStats = true
		c.change(f)
		var got []string
		report := f.judge()
		scripted := report.scripted["s1"].cures
		for _, x := range report.Findings {
			if x.Kind == "replica_role" && !slices.Equal(scripted, x.Cures[0].Commands) {
				t.Errorf("%s: --script has %q, want %q", name, scripted, x.Cures[0].Commands)
			}
			if !slices.Contains([]string{"idle_standbys", "replica_reads", "replica_role"}, string(x.Kind)) {
				continue
			}
			var cures []string
			for _, cure := range x.Cures {
				cures = append(cures, strings.Join(slices.Concat(cure.On, cure.Commands), " "))
			}
			servers := strings.Join(x.Servers, ",")
			got = append(got, fmt.Sprintf("%s %s %s: %s", x.Level, x.Kind, servers, strings.Join(cures, "; ")))
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got\n%s\nwant\n%s", name, strings.Join(got, "\n"), strings.Join(c.want, "\n"))
		}
	}
}
