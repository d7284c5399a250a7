package config

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unicode/utf16"
)

// typed reads a file in a folder of its own, with these variables and HOME. It returns the faults without the path.
func typed(t *testing.T, text string, env map[string]string) (*Config, string) {
	t.Helper()
	path := folder(t)
	c, err := Parse(path, []byte(text), func(name string) string {
		if name == "HOME" {
			return "/home/ada"
		}
		return env[name]
	})
	if err != nil {
		return nil, strings.ReplaceAll(err.Error(), path+":", "")
	}
	return c, ""
}

func accepted(t *testing.T, text string, env map[string]string) *Config {
	t.Helper()
	c, faults := typed(t, text, env)
	if faults != "" {
		t.Fatalf("%s\n%s", text, faults)
	}
	return c
}

const oneShard = "catalog: { dsn: host=c }\nshards: [{ name: s1, dsn: host=s }]\n"

func TestParseCacheAddress(t *testing.T) {
	for text, want := range map[string]string{ // addr, user, password, TLS
		"cache-1":                          "cache-1:6379   false",
		" 10.0.0.1:7000\n":                 "10.0.0.1:7000   false",
		"::1":                              "[::1]:6379   false",
		"[fe80::1%eth0]":                   "[fe80::1%eth0]:6379   false",
		"redis://h":                        "h:6379   false",
		"REDIS://h:1/":                     "h:1   false",
		"redis://[::1]:1/0":                "[::1]:1   false",
		"redis://[fe80::1%25eth0]":         "[fe80::1%eth0]:6379   false",
		"rediss://default:pw@h:6380/0":     "h:6380 default pw true",
		"redis://:pw@h?db=0":               "h:6379  pw false",
		"redis://pw@h":                     "h:6379  pw false",
		"redis://default:@h":               "h:6379   false",
		"valkeys://a%40b:p%2Fw%25%20+x@h":  "h:6379 a@b p/w% +x true",
		"redis://u:p@s/s#w?o:r d@h:1":      "h:1 u p@s/s#w?o:r d false",
		"6379":                             `is "6379": it must be host:port`,
		"h:0":                              `is "h:0": a port is a number`,
		"redis://":                         `is "redis://": it must be host:port`,
		"redis://u:pw":                     `is "redis://u:***": a port is a number`,
		"u:pw@h:1":                         `is "u:***@h:1": it must be host:port`,
		"h:1,password=pw,ssl=True":         `is "h:1,password=***": a port is a number`,
		"redis://u:pw@h/3":                 `is "redis://u:***@h/3": ringside uses a server with all its databases`,
		"redis://u:100%@h":                 `is "redis://u:***@h": a % in the user or password of a URL is written as %25`,
		"redis://h?password=p@w":           `is "redis://***": the URL takes no parameters`,
		"rediss://h?ssl_cert_reqs=none":    `is "rediss://h?ssl_cert_reqs=none": the URL takes no parameters`,
		"postgres://u:pw@h/app":            `is "postgres://u:***@h/app": a cache server is host:port, or a redis://`,
		"redis-cli -h h -p 1 -a pw --tls ": `is "redis-cli -h h -p 1 -a ***": it must be host:port`,
	} {
		c, err := ParseCacheAddress(text)
		got := fmt.Sprintf("%s %s %s %v", c.Addr, c.Username, string(c.Password), c.TLS != nil)
		if err != nil {
			got = err.Error()
		}
		if !strings.HasPrefix(got, want) {
			t.Errorf("%s:\ngot  %s\nwant %s", text, got, want)
		}
	}
}

func TestCacheURLsAndTheKeysBesideThem(t *testing.T) {
	c := accepted(t, `
default_cache: { username: all, password: common, tls: { server_name: cache } }
caches:
  - { name: c1, addr: "redis://h1" }
  - { name: c2, addr: "rediss://:own@h2" }
  - { name: c3, addr: "redis://ada@h3", password: beside }
  - { name: c4, addr: "redis://:own@h4", username: ada, tls: { server_name: h } }
  - { name: c5, addr: "env:URL" }
  - { name: c6, addr: "env:7000" }
`, map[string]string{"URL": "redis://u:p@h5:1\n"})
	for i, want := range []string{
		"h1:6379 all common cache", "h2:6379  own cache", "h3:6379 ada beside cache", "h4:6379 ada own h", "h5:1 u p cache",
		"env:7000 all common cache",
	} {
		s := c.Caches[i]
		if got := strings.Join([]string{s.Addr, s.Username, string(s.Password), s.TLS.ServerName}, " "); got != want {
			t.Errorf("%s: got %q, want %q", s.Name, got, want)
		}
	}
	if c := accepted(t, `caches: [{ name: c1, addr: "rediss://h" }]`, nil); c.Caches[0].TLS == nil {
		t.Error("rediss:// without TLS")
	}
	for entry, want := range map[string]string{
		`addr: "redis://:a@h", password: b`:               "has another password than caches[0].password",
		`addr: "redis://a:x@h", username: b`:              "has another user than caches[0].username",
		`addr: "redis://a:@h"`:                            "has a user without a password",
		`addr: h }, { name: c2, addr: "redis://h:6379/0"`: `"h:6379" is taken`,
	} {
		if _, got := typed(t, "caches: [{ name: c1, "+entry+" }]", nil); !strings.Contains(got, want) {
			t.Errorf("%s: %s", entry, got)
		}
	}
}

func TestHostsWithoutPorts(t *testing.T) {
	c := accepted(t, `
redis: { listen: LocalHost }
admin: { listen: "::1" }
gossip: { listen: "[::]", advertise: "fd00::1", join: [seed, "fd00::2", "b:1"] }`, nil)
	got := fmt.Sprintln(c.Redis.Listen, c.Admin.Listen, c.Gossip.Listen, c.Gossip.Advertise, c.Gossip.Join)
	if want := "127.0.0.1:6380 [::1]:6381 [::]:7946 [fd00::1]:7946 [seed:7946 [fd00::2]:7946 b:1]\n"; got != want {
		t.Errorf("got  %swant %s", got, want)
	}
	c = accepted(t, `gossip: { listen: ":8000", advertise: 10.0.0.1, join: [seed] }`, nil)
	if c.Gossip.Advertise != "10.0.0.1:8000" || c.Gossip.Join[0] != "seed:8000" {
		t.Errorf("the port of gossip.listen is not taken: %+v", c.Gossip)
	}
}

func TestVariablesAndReferences(t *testing.T) {
	c := accepted(t, `
name: env:POD
data_dir: ${HOME}/state
redis:
  listen: "${IP}:${PORT:-7000}"
  password: a$${b}$c${AGAIN} # ${UNSET}
  max_clients: ${N}
admin: { token: "${TOKEN:?is needed}", pprof: "${ON}" }
gossip: { advertise: "env:IP", join: ["env:POD"], cluster: "file:${FILE}" }
default_cache: { username: "ENV:POD", password: "env:AGAIN" }
caches: [{ name: c1, addr: "${POD}", weight: "env:N", password: $TOKEN }]
view_ttl: ${N}s
limits: { value: "${N} MiB" }
`, map[string]string{
		"POD": "App-0", "IP": "127.0.0.2", "N": "7", "TOKEN": "env:POD", "ON": "TRUE", "AGAIN": "${POD}", "FILE": "token",
	})
	got := fmt.Sprintln(c.Name, c.DataDir, c.Redis.Listen, string(c.Redis.Password), c.Redis.MaxClients,
		string(c.Admin.Token), c.Admin.Pprof, c.Gossip.Advertise, c.Gossip.Join, c.Gossip.Cluster, c.DefaultCache.Username,
		string(c.DefaultCache.Password), c.Caches[0].Addr, c.Caches[0].Weight, string(c.Caches[0].Password), c.ViewTTL,
		c.Limits.Value, c.Warnings())
	want := "app-0 /home/ada/state 127.0.0.2:7000 a${b}$c${POD} 7 env:POD true 127.0.0.2:7946 [App-0:7946] " +
		"t0ken-secret App-0 ${POD} App-0:6379 7 env:POD 7s 7MiB []\n"
	if got != want {
		t.Errorf("got  %swant %s", got, want)
	}

	const unset = "refers to the environment variable X, which is not set or empty"
	for text, want := range map[string]string{
		`admin: { token: "${X}" }`:                  "1:17: admin.token " + unset,
		`admin: { token: "Env:X" }`:                 "1:17: admin.token " + unset,
		`loops: ${X}`:                               "1:8: loops " + unset,
		`catalog: { dsn: "postgres://u:${X}@h/d" }`: "1:17: catalog.dsn " + unset,
		`caches: [{ name: c1, addr: "${X}:1" }]`:    "1:28: caches[0].addr " + unset,
		`loops: ${WORD}`:                            "1:8: loops must be a whole number, not text",
		`name: env:${WORD}`: "1:7: name has no name of a variable after env: " +
			"write env:NAME or ${NAME}",
		`name: file:${WORD}`: "1:7: name refers to the file ${WORD}: no such file or directory",
		`name: ${X-a}`: "1:7: name has a ${...} that is neither ${NAME} nor ${NAME:-default}: " +
			"for a literal ${, write $${",
		`gossip: { join: ["$X:1"] }`: `1:18: gossip.join[0] is "$X:1": it must be host:port, such as 10.0.0.1:6379; ` +
			"what looks like a variable in it is taken as it stands: write ${NAME} or env:NAME",
	} {
		if _, got := typed(t, text, map[string]string{"WORD": "many"}); got != want {
			t.Errorf("%s:\ngot  %s\nwant %s", text, got, want)
		}
	}
}

func TestWhatOnlyLooksLikeAVariableIsKeptWithAWarning(t *testing.T) {
	for password, warns := range map[string]bool{
		"$HUSH": true, "$hush": true, "$(HUSH)": true, "'{{ hush }}'": true, "${HUSH": true, "“hush”": true,
		"hu$h": false, "$2a$10$hush": false, "ENV:hush!": false, "hush$$": false,
	} {
		c := accepted(t, "redis:\n  password: "+password, nil)
		warnings := strings.Join(c.Warnings(), "\n")
		if string(c.Redis.Password) != strings.Trim(password, "'") || strings.Contains(strings.ToLower(warnings), "hush") ||
			strings.Contains(warnings, ":2:13: redis.password: ") != warns {
			t.Errorf("%s became %s, with the warnings %q", password, string(c.Redis.Password), warnings)
		}
	}
	for _, dsn := range []string{"postgres://u:$PW@h/d", "host=h password=$(PW)", "postgres://u:p@h/my@db"} {
		c := accepted(t, fmt.Sprintf("catalog: { dsn: %q }", dsn), nil)
		if string(c.Catalog.DSN) != dsn || len(c.Warnings()) != 1 {
			t.Errorf("%s became %s, with the warnings %q", dsn, string(c.Catalog.DSN), c.Warnings())
		}
	}
}

func TestPatterns(t *testing.T) {
	for pattern, want := range map[string]string{
		"u:{id:INT}": "u:{id:int}", "u:{ID:bigint}": "u:{ID:int}", "u:{id: Uuid}": "u:{id:uuid}",
		"u:{id:varchar}": "u:{id:text}", "file:{id}": "file:{id}", "env:{id}": "env:{id}", "password={id}": "password={id}",
		"${APP}:u:{id}": "shop:u:{id}", "${UNSET:-a}:{id}": "a:{id}", "usd$${ID}": "usd${ID}",
		"usd${id}": "usd${id}", "usd$${id:int}": "usd$${id:int}",
	} {
		text := oneShard + fmt.Sprintf("keyspaces: [{ name: u, table: u, ttl: 1m, pattern: %q }]", pattern)
		c := accepted(t, text, map[string]string{"APP": "shop", "id": "x"})
		again := accepted(t, string(c.Masked()), nil)
		if got := c.Set().ByName("u").Pattern; got != want || again.Keyspaces[0].Pattern != want {
			t.Errorf("%s became %s, and %s as check-config prints it; want %s", pattern, got, again.Keyspaces[0].Pattern, want)
		}
		if warns := len(c.Warnings()) > 0; warns != strings.Contains(pattern, "${id") {
			t.Errorf("%s: warnings %q", pattern, c.Warnings())
		}
	}
}

func TestHomeInDataDir(t *testing.T) {
	for _, written := range []string{"~/state", "${HOME}/state"} {
		dir, home := t.TempDir(), t.TempDir()
		load := func() *Config {
			t.Helper()
			env := map[string]string{"HOME": home}
			c, err := Parse(filepath.Join(dir, "f"), []byte("data_dir: "+written), func(name string) string { return env[name] })
			if err != nil {
				t.Fatal(err)
			}
			return c
		}
		if c := load(); c.DataDir != filepath.Join(home, "state") || c.Warnings() != nil {
			t.Errorf("%s: %s, %q", written, c.DataDir, c.Warnings())
		}
		literal := filepath.Join(dir, written)
		if err := os.MkdirAll(literal, 0o700); err != nil {
			t.Fatal(err)
		}
		if c := load(); c.DataDir != literal || len(c.Warnings()) != 1 {
			t.Errorf("%s, with the state in a directory of that name: %s, %q", written, c.DataDir, c.Warnings())
		}
	}
}

func TestWordsInAnyCase(t *testing.T) {
	text := `
name: App-1
gossip: { cluster: Prod, encryption: Require }
plain_keys: Keep
caches: [{ name: C1, addr: "h:1" }, { name: c2, addr: "h:2", plain_keys: DISPOSABLE }]
databases: [{ number: 1, server: C2 }]
catalog: { dsn: host=c }
shards: [{ name: S1, dsn: host=s }]
keyspaces: [{ name: User, table: u, ttl: 1D, pattern: "u:{id:Int}" }]
consistency: STRICT
invalidation: OFF
when_shard_unreachable: Serve
when_cache_unreachable: Close
log: { level: WARNING, format: JSON, slow_requests: Masked }`
	got, want := accepted(t, text, nil), accepted(t, strings.ToLower(text), nil)
	if string(got.Masked()) != string(want.Masked()) || got.Log.Level != "warn" {
		t.Errorf("got\n%s\nwant\n%s", got.Masked(), want.Masked())
	}
}

func TestANumberInQuotes(t *testing.T) {
	if c := accepted(t, `loops: "2"`, nil); c.Loops != 2 {
		t.Errorf("loops is %d", c.Loops)
	}
}

func TestDurationsAndSizes(t *testing.T) {
	const day = 24 * time.Hour
	for text, want := range map[string]time.Duration{
		"1d": day, "1.5 Days": 36 * time.Hour, "2w": 14 * day, "10 m": 10 * time.Minute, "10min": 10 * time.Minute,
		"1h30m": 90 * time.Minute, "1d 1h 1s": 25*time.Hour + time.Second, "500MS": 500 * time.Millisecond,
		"5\u00a0s": 5 * time.Second, "0": 0, "200us": 200 * time.Microsecond, "010 s": 10 * time.Second,
	} {
		if got, err := ParseDuration(text); got != want || err != nil {
			t.Errorf("%s: %v, %v", text, got, err)
		}
	}
	for _, text := range []string{
		"", "600", "1.5", "1,5s", "1 month", "1y", "d", "1h30", "-1d", "106752d", "100000d100000d",
	} {
		if got, err := ParseDuration(text); err == nil {
			t.Errorf("%s is taken for %v", text, got)
		}
	}
	for text, want := range map[string]Size{
		"200 GiB": 200 * gib, "200G": 200 * gib, "200Gi": 200 * gib, "200GB": 200 * gib, "200gb": 200 * gib,
		"1TB": 1024 * gib, "1.5TiB": 1536 * gib, "0.1k": 102, "64M": 64 * mib, "200": 200, "200 B": 200, "0": 0,
	} {
		if got, err := parseSize(text); got != want || err != nil {
			t.Errorf("%s: %v, %v", text, got, err)
		}
	}
	for _, text := range []string{"", "GiB", "1.5", "1,5GB", "-1k", "010", "1e3", "1 Gbit", "8388608T", "1ib"} {
		if got, err := parseSize(text); err == nil {
			t.Errorf("%s is taken for %v", text, got)
		}
	}
}

func TestTheCauseOfASyntaxErrorIsNamed(t *testing.T) {
	const before = "name: a # ${X} “so” {id}\ndata_dir: ${HOME}/a\tb\n" // harmless here
	for text, want := range map[string]string{
		"redis:\n\tlisten: x\n\tpassword: y":             "4: this is not YAML: the line is indented with a tab",
		"redis:\n  listen: x\n \tpassword: y":            "5: this is not YAML: the line is indented with a tab",
		"admin: { token: ${X} }\nlog: { level: ${L} }":   `3: this is not YAML: within { } and [ ], a value with a variable`,
		"gossip:\n  cluster: ${C}\n  join: [${A}, ${B}]": "5: this is not YAML: within { } and [ ], a value with a variable",
		"admin: {\n  listen: x,\n  token: ${X}\n}":       "5: this is not YAML: within { } and [ ], a value with a variable",
		"keyspaces:\n  - { pattern: user:{id:int} }":     "4: this is not YAML: within { } and [ ], a pattern needs quotes",
		"redis:\n  listen: [::1]:6380":                   "4: this is not YAML: an IPv6 address needs quotes",
		"catalog: { dsn: postgres://h/d?sslmode=x }":     "3: this is not YAML: within { } and [ ], a value with a ?",
		"redis:\n  password: @hush":                      "4: this is not YAML: a value that begins with @, % or `",
		"keyspaces: [{ pattern: “u:{id}” }]":             "3: this is not YAML: the line has typographic quotes",
		"loops: 1\n```":                                  "4: this is not YAML: the line is a Markdown fence",
		"# caf\xe9":                                      "3: this is not YAML: the line is not UTF-8",
		"redis:\n\u00a0\u00a0listen: x":                  "4:1: this is a no-break or zero-width space",
		"loops:\u00a01":                                  "3:7: this is a no-break or zero-width space",
		"redis:\n  listen: “127.0.0.1:1”":                "4:11: redis.listen is \"“127.0.0.1:1”\": it must be",
	} {
		if _, got := typed(t, before+text+"\n", nil); !strings.HasPrefix(got, want) || strings.Contains(got, "\n") {
			t.Errorf("%q:\ngot  %s\nwant %s", text, got, want)
		}
	}
	_, got := typed(t, "```yaml\nname: a\n```\n", nil)
	if !strings.HasPrefix(got, "1: this is not YAML: the line is a Markdown") {
		t.Errorf("between fences: %s", got)
	}
}

func TestAPasswordThatYAMLTakesForSyntax(t *testing.T) {
	const before = "name: a # not: *Hush\ndata_dir: '*Hush ${X}'\nlog: {\n  level: info }\n" // harmless here
	const punctuation = "6: this is not YAML: a password or token that begins with punctuation needs quotes"
	for text, want := range map[string]string{
		"redis:\n  password: *Hush":                         "6: this is not YAML: " + unknownAlias,
		"redis:\n  password: *Hush\nadmin:\n  token: *Hush": "6: this is not YAML: " + unknownAlias,
		"redis: {\n  password: *Hush,\n  max_clients: 1 }":  "6: this is not YAML: " + unknownAlias,
		"gossip:\n  keys:\n    - *Hush":                     "7: this is not YAML: " + unknownAlias,
		"redis:\n  password: &Hush!1":                       punctuation,
		"redis:\n  password: !Hush^1":                       punctuation,
		"redis:\n  password: |Hush":                         punctuation,
		"redis:\n  password: [Hush":                         punctuation,
		"redis:\n  password: ,Hush":                         punctuation,
		"admin:\n  token: >Hush":                            punctuation,

		"redis:\n  password: *Hush!1": "6: this is not YAML: a value that begins with * needs quotes",
		"redis:\n  password: &Hush":   "6:13: redis.password has no value: text that begins with & must stand in quotes",
		"redis:\n  password: !Hush": "6:13: redis.password must be text, and this is a value with a tag: " +
			"put it in quotes",
	} {
		if _, got := typed(t, before+text+"\nloops: 1\n", map[string]string{"X": "x"}); got != want {
			t.Errorf("%q:\ngot  %s\nwant %s", text, got, want)
		}
	}
}

func TestABarePortHasOneMessageWithAndWithoutQuotes(t *testing.T) {
	const cure = " is only a port: write 127.0.0.1:28380, or 0.0.0.0:28380 to admit other machines"
	for text, want := range map[string]string{
		"redis: { listen: %s }":            "redis.listen" + cure,
		"admin: { listen: %s }":            "admin.listen" + cure,
		"gossip: { listen: %s }":           "gossip.listen" + cure,
		"gossip: { advertise: %s }":        `gossip.advertise is "28380": it must be an IP address and a port`,
		"gossip: { join: [%s] }":           `gossip.join[0] is "28380": it must be host:port`,
		"caches: [{ name: c1, addr: %s }]": `caches[0].addr is "28380": it must be host:port`,
	} {
		_, plain := typed(t, fmt.Sprintf(text, "28380"), nil)
		_, quoted := typed(t, fmt.Sprintf(text, `"28380"`), nil)
		if plain != quoted || !strings.Contains(plain, want) || strings.Contains(plain, "\n") {
			t.Errorf("%s:\ngot  %s\nand  %s\nwant %s", text, plain, quoted, want)
		}
	}
}

func TestFilesAsWindowsSavesThem(t *testing.T) {
	const text = "name: a\r\nredis:\r\n  password: ü\u00a0x\r\n"
	var wide []byte
	for _, unit := range utf16.Encode([]rune("\ufeff" + text)) {
		wide = append(wide, byte(unit), byte(unit>>8))
	}
	for _, file := range []string{text, "\ufeff" + text, string(wide)} {
		if c := accepted(t, file, nil); c.Name != "a" || c.Redis.Password != "ü\u00a0x" {
			t.Errorf("%q: %s, %q", file, c.Name, string(c.Redis.Password))
		}
	}
	if _, got := typed(t, string(wide[2:]), nil); !strings.Contains(got, "is not UTF-8") {
		t.Errorf("UTF-16 without a byte order mark: %s", got)
	}
}
