package deployment

import (
	"strings"
	"testing"

	"ringside/sidecar/config"
)

// Guards P9: a copy is refused, and the cluster's own database is not.
func TestWhatCountsAsACopy(t *testing.T) {
	for _, c := range []struct {
		name, facts string
		want        verdict
	}{
		{"a restart of all servers", "recorded knownCache incomplete", noCopy},
		{"a new pod just after a failover", "recorded knownCache sameProcess sidecarsRun", noCopy},
		{"likewise, with another name for Redis", "recorded newCache sameProcess sidecarsRun", noCopy},
		{"a new label", "recorded knownCache newLabel", noCopy},
		{"an outdated file behind a new pooler", "served newDatabase newCache incomplete", noCopy},
		{"an upgrade with an outdated file", "member newCache incomplete", noCopy},
		{"an upgrade of a cluster that has moved", "member newDatabase knownCache incomplete", noCopy},
		{"a dump restored in place", "recorded loaded member knownCache incomplete", noCopy},
		{"a restore onto new servers", "recorded loaded newDatabase knownCache sameProcess incomplete", noCopy},
		{"another region", "recorded newDatabase knownCache", noCopy},

		{"a dump", "recorded loaded newDatabase newCache incomplete", otherCaches},
		{"a snapshot under the same DSN", "recorded newCache incomplete", otherCaches},
		{"a snapshot with data_dir", "recorded member newCache incomplete", otherCaches},
		{"an older build's dump with data_dir", "member loaded newDatabase newCache incomplete", otherCaches},
		{"the original's Redis", "recorded newDatabase knownCache sameProcess sidecarsRun", originalRuns},
		{"the original's Redis by another name", "newDatabase newCache sameProcess sidecarsRun", originalRuns},
		{"a dump with the same file", "recorded loaded knownCache sameProcess sidecarsRun", originalRuns},
		{"the Redis of a stopped original", "recorded newDatabase knownCache sameProcess newLabel", otherLabel},
		{"Redis on localhost, and an added shard", "recorded newDatabase knownCache incomplete", unlistedServers},
		{"all on localhost but an added shard", "recorded loaded knownCache incomplete", unlistedServers},
		{"a file without cache servers", "recorded newDatabase incomplete", unlistedServers},
	} {
		var e evidence
		fields := map[string]*bool{
			"served": &e.served, "loaded": &e.loaded, "recorded": &e.recorded, "member": &e.member,
			"newDatabase": &e.newDatabase, "newCache": &e.newCache, "knownCache": &e.knownCache, "newLabel": &e.newLabel,
			"incomplete": &e.incomplete, "sameProcess": &e.sameProcess, "sidecarsRun": &e.sidecarsRun,
		}
		for fact := range strings.FieldsSeq(c.facts) {
			*fields[fact] = true
		}
		if got := e.decide(); got != c.want {
			t.Errorf("%s: verdict %d, want %d", c.name, got, c.want)
		}
	}
}

func TestAnAddressIsKnownHoweverItIsWritten(t *testing.T) {
	known := databaseAddresses("postgres://ringside@a:5432,b:5432/app")
	for dsn, want := range map[config.DSN]bool{
		"postgres://other:secret@a:5432/app?connect_timeout=3": true,
		"host=c,b port=5432 dbname=app":                        true,
		"postgres://ringside@a:5432/staging":                   false,
		"postgres://ringside@a:6432/app":                       false,
	} {
		if got := known.hasAny(databaseAddresses(dsn)); got != want {
			t.Errorf("%s: known is %v", dsn, got)
		}
	}
	watchedBy := func(addr string) addresses {
		return cacheAddresses(config.Cache{Sentinel: &config.Sentinel{Master: "mymaster", Addrs: []string{addr}}})
	}
	if watchedBy("production:26379").hasAny(watchedBy("staging:26379")) {
		t.Error("the name of a master makes other Sentinels known")
	}
}

func TestSilentSentinelsAloneMakeNoCopy(t *testing.T) {
	for e, want := range map[evidence]verdict{
		{}:                  noCopy,
		{recorded: true}:    otherCaches,
		{loaded: true}:      otherCaches,
		{newDatabase: true}: otherCaches,
	} {
		e.newCache, e.sameMaster, e.incomplete = true, true, true
		if got := e.decide(); got != want {
			t.Errorf("%+v: got %d, want %d", e, got, want)
		}
	}
}
