package config

import (
	"slices"
	"strings"
	"testing"
)

func TestServersChangeAtAReload(t *testing.T) {
	const c1, c2 = `  - { name: c1, addr: "h:1" }` + "\n", `  - { name: c2, addr: "h:2", password: two }` + "\n"
	const s1, s2 = `  - { name: s1, dsn: "postgres://u:one@h/a" }` + "\n", `  - { name: s2, dsn: "host=h password=two" }` + "\n"
	const file = "name: a\ndata_dir: /tmp/a\ncatalog: { dsn: \"host=h dbname=c\" }\ncaches:\n" + c1 + c2 + "shards:\n" + s1 + s2
	load := func(text string) *Config {
		t.Helper()
		c, err := parse("f.yaml", []byte(text), machine{host: "h", getenv: func(string) string { return "" }})
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	// c2 and s2 are listed and not yet added; c3 and s3 are added and not listed.
	cluster := Servers{Caches: []string{"c1", "c3"}, Shards: []string{"s1", "s3"}}
	for name, test := range map[string]struct{ old, new, changed, refused string }{
		"a new shard":               {s1, s1 + `  - { name: s4, dsn: "host=i password=x" }` + "\n", "shards[1]", ""},
		"a shard that was added":    {s2, s2 + `  - { name: s3, dsn: "host=i password=x" }` + "\n", "shards[2]", ""},
		"a shard's password":        {"u:one@", "u:uno@", "shards[0].dsn", ""},
		"a shard's size":            {`h/a" }`, `h/a", max_size: 1GiB }`, "shards[0].max_size", ""},
		"a shard's address":         {"one@h/a", "one@i/a", "shards[0].dsn", ""},
		"a shard's weight":          {`h/a" }`, `h/a", weight: 2 }`, "", "shards[0].weight"},
		"a shard's entry goes":      {s1, "", "", "shards (s1 is missing)"},
		"a spare shard's address":   {"host=h password", "host=i password", "shards[1].dsn", ""},
		"a spare shard goes":        {s2, "", "shards (s2 is missing)", ""},
		"another order":             {s1 + s2, s2 + s1, "", ""},
		"a new cache server":        {c2, c2 + `  - { name: c4, addr: "h:4", password: x }` + "\n", "caches[2]", ""},
		"an added one, as it is":    {c2, c2 + `  - { name: c3, addr: "h:3" }` + "\n", "caches[2]", ""},
		"an added one's password":   {c2, c2 + `  - { name: c3, addr: "h:3", password: x }` + "\n", "caches[2]", ""},
		"a cache server's password": {`"h:1" }`, `"h:1", password: x }`, "caches[0].password", ""},
		"a cache server's address":  {`"h:1"`, `"i:1"`, "caches[0].addr", ""},
		"a cache server's weight":   {`"h:1" }`, `"h:1", weight: 2 }`, "", "caches[0].weight"},
		"a shard's replicas":        {`h/a" }`, `h/a", replicas: ["host=r"] }`, "shards[0].replicas", ""},
		"the catalog's password":    {"dbname=c", "dbname=c password=x", "catalog.dsn", ""},
		"a spare one's password":    {"password: two }", "password: due }", "caches[1].password", ""},
		"a cache server goes":       {c1, "", "", "caches (c1 is missing)"},
		"the first gossip key": {
			"name: a\n", "name: a\ngossip: { keys: [\"MDEyMzQ1Njc4OWFiY2RlZg==\"] }\n", "",
			"gossip.keys cannot be changed while the sidecar runs: restart every sidecar with gossip.encryption: accept",
		},
	} {
		changed, err := load(file).ChangedIn(cluster, load(strings.Replace(file, test.old, test.new, 1)))
		slices.Sort(changed)
		if got := strings.Join(changed, " "); got != test.changed {
			t.Errorf("%s: changed %q, want %q", name, got, test.changed)
		}
		if (err != nil) != (test.refused != "") || err != nil && !strings.Contains(err.Error(), ": "+test.refused) {
			t.Errorf("%s: refused by %v, want %q", name, err, test.refused)
		}
	}
}
