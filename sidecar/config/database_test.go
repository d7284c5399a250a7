package config

import (
	"slices"
	"strings"
	"testing"
)

// faultsOf parses a file, and returns its faults without the file's name.
func faultsOf(t *testing.T, text string) (*Config, string) {
	t.Helper()
	path := folder(t)
	c, err := parse(path, []byte(text), testMachine())
	if err != nil {
		return nil, strings.ReplaceAll(err.Error(), path+":", "")
	}
	return c, ""
}

func TestDatabases(t *testing.T) {
	const caches = "caches: [{ name: c1, addr: 'h:1' }, { name: c2, addr: 'h:2', weight: 0 }]\n"
	c, faults := faultsOf(t, "databases: [{ number: 0, server: c1 }, { number: 15, server: c2 }]\n"+caches)
	if faults != "" || !slices.Equal(c.Databases, []Database{{0, "c1"}, {15, "c2"}}) {
		t.Fatalf("%+v, %s", c, faults)
	}
	for text, want := range map[string]string{
		"[{ number: 16, server: c1 }]": "1:23: databases[0].number must be from 0 to 15",
		"[{ number: -1, server: c1 }]": "1:23: databases[0].number must be from 0 to 15",
		"[{ number: 1, server: c3 }]":  `1:34: databases[0].server is "c3": it must be one of the caches: c1, c2`,
		"[{ number: 1 }]":              "1:13: databases[0].server is missing",
		"[1]":                          "1:13: databases[0] must be a mapping of keys to values, not a number",
		"16":                           "1:12: databases must be a list, not a number",

		"[{ server: c1 }, { number: 0, server: c1 }]": "1:13: databases[0].number is missing",
		"[{ number: 1, server: c1 },\n { number: 1, server: c2 }]": "2:12: databases[1].number 1 is taken: " +
			"databases[0].number has it, line 1",
	} {
		if _, got := faultsOf(t, "databases: "+text+"\n"+caches); got != want {
			t.Errorf("%s:\n got %s\nwant %s", text, got, want)
		}
	}
	want := `1:34: databases[0].server is "c1", but there are no caches: list that server under caches`
	if _, got := faultsOf(t, "databases: [{ number: 1, server: c1 }]\n"); got != want {
		t.Errorf("got %s", got)
	}
}
