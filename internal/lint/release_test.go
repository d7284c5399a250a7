package lint

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

func readFile(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// TestOneVersionEverywhere checks the files that cannot read the version from cmd/ringside/VERSION.
func TestOneVersionEverywhere(t *testing.T) {
	const chart = "examples/kubernetes/ringside-sql/Chart.yaml"
	want := strings.TrimSpace(readFile(t, "cmd/ringside/VERSION"))
	for _, place := range []struct{ file, pattern string }{
		{"CHANGELOG.md", `(?m)^## (\d\S+)`},
		{"Dockerfile", `(?m)^ARG VERSION=(\S+)`},
		{chart, `(?m)^version: (\S+)`},
		{chart, `(?m)^appVersion: "(\S+)"`},
	} {
		found := regexp.MustCompile(place.pattern).FindStringSubmatch(readFile(t, place.file))
		if found == nil || found[1] != want {
			t.Errorf("%s: the first match of %s is %q, want version %s", place.file, place.pattern, found, want)
		}
	}
}

// TestMakeHelpHasEveryTargetOfTheGuide also keeps each line of the help within a terminal's width.
func TestMakeHelpHasEveryTargetOfTheGuide(t *testing.T) {
	out, err := exec.CommandContext(t.Context(), "make", "--no-print-directory", "help").Output()
	if err != nil {
		t.Fatal(err)
	}
	help := string(out)
	targets := regexp.MustCompile("`make ([a-z-]+)").FindAllStringSubmatch(readFile(t, "CONTRIBUTING.md"), -1)
	if len(targets) < 10 {
		t.Fatalf("only %d targets were found in the guide", len(targets))
	}
	for _, target := range targets {
		if !strings.Contains(help, "\n  "+target[1]+" ") {
			t.Errorf("make help lacks %s", target[1])
		}
	}
	for line := range strings.Lines(help) {
		if len(line) > 120 {
			t.Errorf("this line has %d characters: %s", len(line), line)
		}
	}
}
