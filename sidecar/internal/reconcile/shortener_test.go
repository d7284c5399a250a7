package reconcile

import (
	"testing"

	"ringside/cache"
	"ringside/internal/resultcache"
	"ringside/internal/tabletoken"
)

func TestLivesAreShortenedOnceEachTimeAServerFills(t *testing.T) {
	s := Shortener{shortened: map[string]bool{}}
	for i, step := range []struct {
		used, limit int64
		due         bool
	}{
		{700, 0, false},
		{700, resultcache.EvictsFreely, false},
		{500, 800, false},
		{550, 800, true},
		{700, 800, false},
		{400, 800, false},
		{550, 800, false},
		{200, 800, false},
		{550, 800, true},
	} {
		due := s.due(resultcache.Server{Name: "c1", Used: step.used, Limit: step.limit})
		if due != step.due {
			t.Errorf("step %d, with %d of %d bytes: due is %v", i, step.used, step.limit, due)
		}
		if due {
			s.shortened["c1"] = true
		}
	}
}

func TestOnlyResultsAndTheTokensOfValuesAreShortened(t *testing.T) {
	table := tabletoken.Of("public.posts")
	for key, want := range map[string]bool{
		resultcache.Prefix + "abc":                            true,
		string(table.Column("id").Of([]byte("1")).Key().Text): true,
		string(table.Key().Text):                              false,
		string(table.Bulk().Key().Text) + "@c1":               false,
		"user:1":                                              false,
	} {
		if got := mayLiveLong(string(cache.AppendName(nil, 1, 0, []byte(key)))); got != want {
			t.Errorf("%s: got %v", key, got)
		}
	}
}
