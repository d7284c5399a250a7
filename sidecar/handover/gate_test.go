package handover

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Guards P9: each cause needs all of its proofs, and nothing is deleted or logged without them.
func TestWhatAWarrantAllows(t *testing.T) {
	for _, test := range []struct {
		name    string
		w       warrant
		missing string
	}{
		{"nothing is known", warrant{}, "no cause"},
		{"all proofs and no cause", warrant{ours: true, disposable: true, unused: true, ordered: true, delivered: true}, "no cause"},

		{"an outdated server", warrant{cause: causeOutdated, ours: true, disposable: true, unused: true}, ""},
		{"one that is in use", warrant{cause: causeOutdated, ours: true, disposable: true}, "in use"},
		{"a stranger's", warrant{cause: causeOutdated, disposable: true, unused: true, ordered: true}, "this cluster's"},
		{"one that keeps", warrant{cause: causeOutdated, ours: true, unused: true, ordered: true}, "keeps"},

		{"add --flush", warrant{cause: causeFlushFlag, unused: true, ordered: true}, ""},
		{"add --flush of one in use", warrant{cause: causeFlushFlag, ours: true, ordered: true}, "in use"},
		{"add without the flag", warrant{cause: causeFlushFlag, ours: true, disposable: true, unused: true}, "no operator"},

		{"adopt --flush", warrant{cause: causeStrayFlag, ours: true, ordered: true}, ""},
		{"strays without the flag", warrant{cause: causeStrayFlag, ours: true, disposable: true, delivered: true}, "no operator"},
		{"strays of a stranger", warrant{cause: causeStrayFlag, ordered: true}, "this cluster's"},

		{"keys that have moved", warrant{cause: causeMoved, ours: true, delivered: true}, ""},
		{"keys that have not", warrant{cause: causeMoved, ours: true, disposable: true, ordered: true}, "not stored"},
		{"moved from a stranger", warrant{cause: causeMoved, delivered: true}, "this cluster's"},

		{"old values of lost keys", warrant{cause: causeOwnerLost, ours: true, delivered: true}, ""},
		{"the only values", warrant{cause: causeOwnerLost, ours: true}, "not stored"},

		{"unlisted copies", warrant{cause: causeUnlisted, ours: true, evicts: true}, ""},
		{"keys that may not go", warrant{cause: causeUnlisted, ours: true, disposable: true}, "not evict freely"},
	} {
		var log bytes.Buffer
		c, ran := &Carrier{log: slog.New(slog.NewTextHandler(&log, nil))}, false
		n, err := c.destroy(t.Context(), "c1", test.w, slog.LevelWarn, func() (int64, error) { ran = true; return 7, nil })
		if test.missing != "" {
			if ran || log.Len() > 0 || !errors.Is(err, errNoWarrant) || !strings.Contains(err.Error(), test.missing) {
				t.Errorf("%s: ran %v, %v; want a refusal with %q", test.name, ran, err, test.missing)
			}
			continue
		}
		if line := log.String(); n != 7 || err != nil || !strings.Contains(line, "level=WARN") || !strings.Contains(line, "server=c1 keys=7") {
			t.Errorf("%s: %d, %v, logged %q", test.name, n, err, line)
		}
	}
}

// The gate is of use only while nothing goes around it.
func TestOnlyTheGateFlushes(t *testing.T) {
	around := regexp.MustCompile(`\.deletions\b|["']FLUSH(DB|ALL)?["']|\.Flush(DB|All)`)
	var files []string
	for _, dir := range []string{".", "..", "../../cache", "../../sidecar/internal/keycopy"} {
		some, err := filepath.Glob(filepath.Join(dir, "*.go"))
		if err != nil || len(some) == 0 {
			t.Fatalf("%s: %d files, %v", dir, len(some), err)
		}
		files = append(files, some...)
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if found := around.Find(text); !strings.HasSuffix(file, "_test.go") && (found != nil) != (file == "gate.go") {
			t.Errorf("%s: %q", file, found)
		}
	}
}
