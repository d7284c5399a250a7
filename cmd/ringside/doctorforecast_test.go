package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ringside/cmd/ringside/internal/forecast"
	"ringside/internal/local/realpg"
	"ringside/internal/rig"
)

func TestForecastByAFlagOrAFile(t *testing.T) {
	t.Parallel()
	server := rig.OwnPostgres(t, map[string]string{"shared_preload_libraries": "pg_stat_statements"})
	db := server.OwnedDatabase(t, realpg.OwnedOptions{})
	got := ringside(t, nil, "doctor", "--forecast", "--postgres", db.DSN)
	hasCure := strings.Contains(got.stdout, "create extension pg_stat_statements;")
	if got.code != exitFailed || got.stderr != "" || !hasCure {
		t.Errorf("without the extension: %v", got)
	}

	runSQL(t, db.SuperuserDSN, "create extension pg_stat_statements")
	// These reads outweigh the upkeep of several minutes, so the speed of the machine does not decide the verdict.
	runSQL(t, db.DSN, "create table flags (name text);"+strings.Repeat("select * from flags;", 50_000))
	env := map[string]string{"DATABASE": db.DSN}
	got = ringside(t, env, "doctor", "--forecast", "--postgres", "env:DATABASE")
	if got.code != exitDone || !rig.ContainsAll(got.stdout, "select * from flags", "Verdict: worth it.") {
		t.Errorf("with --postgres: %v", got)
	}

	path := filepath.Join(t.TempDir(), "ringside.yaml")
	const file = `catalog: {dsn: "env:DATABASE"}
shards: [{name: s1, dsn: "env:DATABASE"}]
caches: [{name: c1, addr: "127.0.0.1:1"}]
`
	rig.Must(t, os.WriteFile(path, []byte(file), 0o600))
	got = ringside(t, env, "doctor", "--forecast", "-c", path, "--json")
	if got.code != exitDone || rig.Decode[forecast.Report](t, got.stdout).Verdict != forecast.WorthIt {
		t.Errorf("with a file: %v", got)
	}
}

func TestForecastRefusesOtherFlags(t *testing.T) {
	for args, want := range map[string]string{
		"":                                      "missing flags: --config=FILE",
		"--forecast":                            "either --postgres DSN or -c FILE",
		"--forecast -c r.yaml --postgres x":     "either --postgres DSN or -c FILE",
		"--forecast -c r.yaml --script":         "do not go with --forecast",
		"--postgres postgres://u:Hush@h/d":      "--postgres needs --forecast",
		"--forecast --postgres env:UNSET":       "UNSET, which is not set",
		"--forecast --postgres u:Hush@h:5432/d": "--postgres ",
	} {
		got := ringside(t, nil, strings.Fields("doctor "+args)...)
		if got.code != exitUsage || !strings.Contains(got.stderr, want) || strings.Contains(got.stderr, "Hush") {
			t.Errorf("doctor %s: %v", args, got)
		}
	}
}
