package systemtest

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"ringside/internal/local/localcluster"
	"ringside/internal/rig"
)

// settings are the keys of a configuration file that say how a sidecar behaves, and not where it runs.
type settings struct {
	general  string            // YAML
	postgres map[string]string // of that section, with values in YAML
}

// settingsOfInit runs `ringside init --sql` on empty servers, so that a proof covers the file that users get.
func settingsOfInit(t *testing.T) settings {
	t.Helper()
	file := rig.Command{}.Run(t, rig.Program(t), "init", "--sql", "--postgres", rig.Postgres(t).Database(t),
		"--redis", rig.Redis(t).Addr(), "--redis", rig.Redis(t).Addr()).Succeeds().Stdout

	// localcluster writes these for its own servers.
	local := []string{"data_dir", "redis", "admin", "gossip", "caches", "catalog", "shards", "postgres"}
	localInPostgres := []string{"listen", "database", "users", "cache_new_tables"} // each proof names its cached tables

	s := settings{postgres: map[string]string{}}
	section := ""
	entry := regexp.MustCompile(`^( *)(\w+):(.*)`)
	for line := range strings.Lines(file) {
		found := entry.FindStringSubmatch(line)
		if found == nil {
			continue
		}
		indent, key, value := found[1], found[2], found[3]
		if indent == "" {
			section = key
		}
		inPostgres := section == "postgres" && indent != ""
		switch {
		case !slices.Contains(local, section):
			s.general += line
		case inPostgres && !slices.Contains(localInPostgres, key):
			s.postgres[key] = value
		}
	}
	if s.general == "" || len(s.postgres) == 0 {
		t.Fatalf("found only the settings %q in this file:\n%s", s, file)
	}
	t.Logf("the settings of init: %q", s)
	return s
}

// apply keeps a when_shard_unreachable that the test has set.
func (s settings) apply(o *localcluster.Options) {
	if own := regexp.MustCompile(`(?m)^when_shard_unreachable:.*\n`); own.MatchString(o.Config) {
		s.general = own.ReplaceAllString(s.general, "")
	}
	o.Config += s.general
	if o.Endpoint != nil {
		maps.Copy(o.Endpoint.Keys, s.postgres)
	}
}
