package main

import (
	"strings"
	"testing"

	"github.com/alecthomas/kong"
)

func TestTheUsualWaysToAskForHelpAndTheVersion(t *testing.T) {
	for typed, means := range map[string]string{
		"":                 "--help",
		"help":             "--help",
		"help cache add":   "cache add --help",
		"--version":        "version",
		"-V":               "version",
		"--version --json": "version --json",
	} {
		want := ringside(t, nil, strings.Fields(means)...)
		if got := ringside(t, nil, strings.Fields(typed)...); got != want || got.code != exitDone || got.stdout == "" {
			t.Errorf("ringside %s: %v", typed, got)
		}
	}
	if got := ringside(t, nil, "help", "stauts"); got.code != exitUsage || !strings.Contains(got.stderr, `"status"`) {
		t.Errorf("help of an unknown command: %v", got)
	}
}

func TestEveryCommandStandsInAGroup(t *testing.T) {
	parser, err := kong.New(&cli{}, kong.ExplicitGroups(commandGroups()))
	if err != nil {
		t.Fatal(err)
	}
	help := ringside(t, nil, "help").stdout
	for _, node := range parser.Model.Children {
		if node.Group == nil || node.Group.Title == node.Group.Key {
			t.Errorf("%s has no group of commandGroups", node.Name)
			continue
		}
		_, section, _ := strings.Cut(help, "\n"+node.Group.Title)
		if section, _, _ = strings.Cut(section, "\n\n"); !strings.Contains(section, "\n  "+node.Name+" ") {
			t.Errorf("%s is not under %q in\n%s", node.Name, node.Group.Title, help)
		}
	}
}

func TestWhichSidecarIsAsked(t *testing.T) {
	url := fakeSidecar(t).URL
	addr := strings.TrimPrefix(url, "http://")
	for name, test := range map[string]struct{ variable, flag string }{
		"the variable":            {variable: addr},
		"the flag goes before it": {variable: "no address", flag: addr},
		"the ring page":           {flag: url + "/ring"},
		"a view of the page":      {variable: url + "/ring?key=user:1#shards"},
	} {
		args := []string{"nodes"}
		if test.flag != "" {
			args = append(args, "--admin", test.flag)
		}
		got := ringside(t, map[string]string{"RINGSIDE_ADMIN": test.variable}, args...)
		if got.code != exitDone || !strings.Contains(got.stdout, "a2") {
			t.Errorf("%s: %v", name, got)
		}
	}
	got := ringside(t, map[string]string{"RINGSIDE_ADMIN": "redis://u:hunter2@127.0.0.1:1"}, "nodes")
	if got.code != exitUsage || !strings.HasPrefix(got.stderr, "ringside: RINGSIDE_ADMIN is ") || strings.Contains(got.stderr, "hunter2") {
		t.Errorf("a wrong variable: %v", got)
	}
}
