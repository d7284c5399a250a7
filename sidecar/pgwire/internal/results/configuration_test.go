package results

import "testing"

func TestWhichConfiguredSettingsAreInAKey(t *testing.T) {
	home := configuration{settings: shapingSettings{"TimeZone": "UTC", "hnsw.ef_search": "100"}}
	for name, c := range map[string]struct {
		settings shapingSettings
		want     string
	}{
		"the home shard's built-in ones": {shapingSettings{"TimeZone": "UTC"}, ""},
		"another built-in one":           {shapingSettings{"TimeZone": "CET"}, ` map["TimeZone":"CET"]`},
		"an extension's":                 {home.settings, ` map["hnsw.ef_search":"100"]`},
	} {
		if got := (configuration{settings: c.settings}).version(home); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}
