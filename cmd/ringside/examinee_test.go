package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"ringside/cmd/ringside/internal/doctor"
	"ringside/internal/local/realpg"
	"ringside/internal/rig"
)

// examinee is a configuration that a test lets doctor examine, and changes by the cures that it prints.
type examinee struct {
	served
	t    *testing.T
	path string
	// entries are the file's keys and values as text, by names such as "keyspaces[0]"; "" is the top level.
	entries map[string]map[string]string
	// superusers are the connection strings for cures in SQL, by the name of a shard.
	superusers map[string]string
	pg         *realpg.Server
}

func newExaminee(t *testing.T, pg *realpg.Server) *examinee {
	dir := t.TempDir()
	e := &examinee{
		served: served{admin: freeAddr(t), redis: freeAddr(t),
			env: map[string]string{"RINGSIDE_TOKEN": "0123456789abcdef"}},
		t: t, path: filepath.Join(dir, "ringside.yaml"), pg: pg,
		entries: map[string]map[string]string{}, superusers: map[string]string{},
	}
	e.set("", "name: a1", "data_dir: "+dir, "limits: { cache_down_after: 20s }")
	e.set("redis", fmt.Sprintf("listen: %q", e.redis))
	e.set("admin", fmt.Sprintf("listen: %q", e.admin), "token: env:RINGSIDE_TOKEN")
	e.set("gossip", fmt.Sprintf("listen: %q", freeAddr(t)))
	return e
}

func (e *examinee) set(entry string, lines ...string) {
	if e.entries[entry] == nil {
		e.entries[entry] = map[string]string{}
	}
	for _, line := range lines {
		key, value, _ := strings.Cut(line, ": ")
		e.entries[entry][key] = value
	}
}

func (e *examinee) write() {
	var text strings.Builder
	for _, entry := range slices.Sorted(maps.Keys(e.entries)) {
		name, index, isList := strings.Cut(entry, "[")
		if name != "" && (!isList || index == "0]") {
			text.WriteString(name + ":\n")
		}
		indent := ""
		if name != "" {
			indent = "    "
		}
		if isList {
			text.WriteString("  -\n")
		}
		for key, value := range e.entries[entry] {
			text.WriteString(indent + key + ": " + value + "\n")
		}
	}
	if err := os.WriteFile(e.path, []byte(text.String()), 0o600); err != nil {
		e.t.Fatal(err)
	}
}

// finds runs doctor, and wants exactly these faults and warnings, each as "level kind servers".
func (e *examinee) finds(want ...string) *doctor.Report {
	e.t.Helper()
	e.write()
	got := ringside(e.t, e.env, "doctor", "-c", e.path, "--json")
	return e.judged(got, want...)
}

func (e *examinee) judged(got result, want ...string) *doctor.Report {
	e.t.Helper()
	var report doctor.Report
	if err := json.Unmarshal([]byte(got.stdout), &report); err != nil || report.Summary == "" {
		e.t.Fatalf("%v: %v", err, got)
	}
	var found []string
	for _, f := range report.Findings {
		if f.Level != doctor.Note {
			found = append(found, strings.TrimSpace(fmt.Sprintf("%s %s %s", f.Level, f.Kind,
				strings.Join(f.Servers, ","))))
		}
	}
	code := exitDone
	if slices.ContainsFunc(want, func(w string) bool { return strings.HasPrefix(w, "fault") }) {
		code = exitFailed
	}
	if got.code != code || !slices.Equal(slices.Sorted(slices.Values(found)), slices.Sorted(slices.Values(want))) {
		var text strings.Builder
		_ = report.WriteText(&text)
		e.t.Fatalf("exit %d with %q\nwant %d with %q\n%s", got.code, found, code, want, &text)
	}
	return &report
}

// cure runs the cures of all faults and warnings as they are printed.
func (e *examinee) cure(report *doctor.Report) {
	e.t.Helper()
	for _, f := range report.Findings {
		for _, c := range f.Cures {
			for _, command := range c.Commands {
				if f.Level != doctor.Note {
					e.paste(c, command)
				}
			}
		}
	}
}

func (e *examinee) paste(c doctor.Cure, command string) {
	e.t.Helper()
	switch words := strings.Fields(command); {
	case c.Language == doctor.SQL:
		for _, shard := range c.On {
			runSQL(e.t, e.superusers[shard], command)
		}
	case c.Language == doctor.File:
		for _, entry := range c.On {
			e.set(entry, command)
		}
	case words[0] == "ringside":
		if got := ringside(e.t, e.env, words[1:]...); got.code != 0 {
			e.t.Fatalf("%s: %v", command, got)
		}
	default:
		if out := e.shell(command); strings.Contains(out, "ERR") {
			e.t.Fatalf("%s: %s", command, out)
		}
	}
}

func (e *examinee) shell(command string) string {
	e.t.Helper()
	if e.pg != nil {
		command = "PATH=" + e.pg.Programs() + ":$PATH; " + command
	}
	got := rig.Command{}.Run(e.t, "sh", "-c", command).Succeeds()
	return got.Stdout + got.Stderr
}

// serve starts the sidecar, which runs until the test ends.
func (e *examinee) serve() {
	e.t.Helper()
	e.write()
	e.start(e.t, e.path)
}

// awaitStatus waits until `ringside status` exits with a code and says something.
func (e *examinee) awaitStatus(code int, says string) {
	e.t.Helper()
	rig.Eventually(e.t, func() error {
		got := ringside(e.t, e.env, "status", "--admin", e.admin)
		if got.code != code || !strings.Contains(got.stdout+got.stderr, says) {
			return fmt.Errorf("status: %v\nwant exit %d and %q", got, code, says)
		}
		return nil
	})
}

// runSQL runs statements in a session of their own, and returns the first value of the last one's result.
func runSQL(t *testing.T, dsn, sql string) string {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), dsn)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close(t.Context()) }()
	results, err := conn.PgConn().Exec(t.Context(), sql).ReadAll()
	if err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
	if rows := results[len(results)-1].Rows; len(rows) > 0 {
		return string(rows[0][0])
	}
	return ""
}
