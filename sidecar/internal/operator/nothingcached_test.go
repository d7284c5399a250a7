package operator

import (
	"strings"
	"testing"

	"ringside/internal/rig"
	"ringside/sidecar/config"
	"ringside/sidecar/internal/tables"
	"ringside/sidecar/topology"
)

func TestTheWarningOfAClusterThatCachesNothing(t *testing.T) {
	type results = topology.Results
	fit := []tables.CacheCandidate{{Name: "s.t"}}
	foreign := []tables.CacheCandidate{{Name: "s.t", Reason: "no right", Cure: "grant it"}}
	asks, lists := &config.Postgres{CacheNewTables: true}, &config.Postgres{CachedTables: []string{"t"}}
	first, err := topology.Found("id", nil, []topology.Shard{{Name: "s1", DSN: "d", Weight: 1}}, false)
	rig.Must(t, err)
	for name, test := range map[string]struct {
		format  int
		results results
		file    *config.Postgres
		tables  []tables.CacheCandidate
		cure    string // its beginning; empty: no warning
	}{
		"no SQL port":           {4, results{}, nil, fit, ""},
		"only a pooler":         {4, results{}, &config.Postgres{}, fit, ""},
		"an empty database":     {4, results{Follows: true}, asks, nil, ""},
		"all are excluded":      {4, results{Follows: true, Excluded: []string{"s.t"}}, asks, fit, ""},
		"after uncache --all":   {4, results{Since: 1}, asks, fit, ""},
		"not enrolled yet":      {4, results{Follows: true}, nil, fit, "wait"},
		"the role owns none":    {4, results{Follows: true}, asks, foreign, "grant it"},
		"the key came too late": {4, results{}, asks, fit, "run `ringside table cache --all --follow`"},
		"the tables came late":  {4, results{}, lists, fit, "run `ringside table cache"},
		"an older format":       {3, results{}, asks, fit, "run `ringside cluster upgrade`"},
	} {
		content := first.Content()
		content.Format, content.Results = test.format, test.results
		top, err := topology.New(content)
		rig.Must(t, err)
		cure := ""
		if shouldCache(test.results, test.file) {
			for _, p := range nothingCachedWarnings(top, test.tables) {
				cure += p.Cure
			}
		}
		if !strings.HasPrefix(cure, test.cure) || (cure == "") != (test.cure == "") {
			t.Errorf("%s: the cure is %q, want %q", name, cure, test.cure)
		}
	}
}
