package main

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/alecthomas/kong"

	"ringside/internal/rig"
)

func TestFlagsTakeWhatTheFileTakes(t *testing.T) {
	var flags struct {
		Name  string `arg:"" type:"name"`
		Key   string `arg:""`
		Wait  time.Duration
		Limit *time.Duration
		By    string   `enum:"vnodes,load" default:"vnodes"`
		With  []string `enum:"a,b"`
	}
	parser := kong.Must(&flags, valueMappers())
	args := []string{"C1", "Key", "--wait=1d", "--limit", "10 MIN", "--by=LOAD", "--with=A,b"}
	if _, err := parser.Parse(args); err != nil {
		t.Fatal(err)
	}
	got := fmt.Sprintln(flags.Name, flags.Key, flags.Wait, *flags.Limit, flags.By, flags.With)
	if want := "c1 Key 24h0m0s 10m0s load [a b]\n"; got != want {
		t.Errorf("got  %swant %s", got, want)
	}
	ringside(t, nil, "ring", "--admin", nobody, "--timeout", "5").want(t, 2, "",
		"ringside: --timeout: \"5\" needs a unit: write 5s, 5ms or 5m\nringside: try ringside ring --help\n")
}

func TestCheckConfigReadsStandardInput(t *testing.T) {
	check := func(text string) (string, string, error) {
		var stdout, stderr bytes.Buffer
		env := &environment{
			getenv: func(string) string { return "" }, stdin: strings.NewReader(text), stdout: &stdout, stderr: &stderr,
		}
		command, err := parseArgs([]string{"check-config", "-"}, env)
		if err == nil {
			err = command.Run(t.Context(), env)
		}
		return stdout.String(), stderr.String(), err
	}
	stdout, stderr, err := check("name: a\ndata_dir: d\nadmin: { token: $(TOKEN) }\n")
	if err != nil || !strings.HasPrefix(stdout, "name: a\ndata_dir: d\n") ||
		!strings.HasPrefix(stderr, "ringside: warning: <stdin>:3:17: admin.token: what looks like a variable") {
		t.Errorf("%v\n%s%s", err, stdout, stderr)
	}
	if _, _, err := check(""); err == nil || err.Error() != "<stdin>:1:1: the file is empty" {
		t.Errorf("of nothing: %v", err)
	}
}

func TestNoArgumentShowsItsPassword(t *testing.T) {
	s := serve(t, 1, "secret")
	s.env["RINGSIDE_ADMIN"] = s.admin
	for _, arg := range []string{
		"postgres://u:Hush@" + nobody + "/app", "postgres://u:Hush@#/ \"Hush@" + nobody + "/app", "password=Hush",
		"postgres://" + nobody + "/app?password=Hush", "Host=h;Username=u;Password=Hush;Database=app",
		"jdbc:postgresql://" + nobody + "/app?password=Hush", "rediss://default:Hush@" + nobody, "u:Hush@" + nobody,
		"redis://:Hush\xffHush@" + nobody,
	} {
		for _, line := range []string{
			"ARG", "ring ARG", "ring --admin ARG", "ring --admin=ARG --json", "ring --dsn=ARG", "ring --timeout ARG",
			"check-config ARG", "serve -c ARG", "completion ARG", "flush ARG", "database move 1 --to ARG",
			"cache add c2 ARG", "cache add ARG rediss://" + nobody,
			"cache add c2 " + nobody + " --plain-keys ARG", "cache drain ARG",
			"cache weight c1 ARG", "shard add s2 ARG", "shard add ARG host=/none", "shard add s2 host=/none ARG",
			"shard add s2 host=/none --direct-dsn ARG", "shard remove ARG",
		} {
			args := strings.Fields(line)
			for i := range args {
				args[i] = strings.Replace(args[i], "ARG", arg, 1)
			}
			if got := ringside(t, s.env, args...); got.code == 0 || strings.Contains(strings.ToLower(got.String()), "hush") {
				t.Errorf("%q: %v", args, got)
			}
		}
	}
	if log := s.log.String(); strings.Contains(log, "Hush") {
		t.Errorf("the sidecar has logged a password:\n%s", log)
	}
}

func TestCacheServersByURL(t *testing.T) {
	const password = "Hush @#/%&Hush"
	c1, c2 := rig.Redis(t, "--requirepass", password), rig.Redis(t, "--requirepass", password)
	s := &served{admin: freeAddr(t), redis: freeAddr(t)}
	s.env = map[string]string{
		"RINGSIDE_TOKEN": "secret", "PW": password, "C1": c1.Addr(), "ADMIN": s.admin, "REDIS": s.redis,
	}
	path := filepath.Join(t.TempDir(), "ringside.yaml")
	const text = `
name: A1
data_dir: state
redis: { listen: "env:REDIS" }
admin: { listen: "${ADMIN}", token: "${RINGSIDE_TOKEN}" }
gossip: { listen: "127.0.0.1:0" }
limits: { cache_down_after: 20 sec }
log: { level: DEBUG }
default_cache: { password: $PW }
caches: [{ name: C1, addr: "redis://default:${PW}@${C1}/0" }]
`
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	s.start(t, path)
	client := rig.DialRedis(t, s.redis, 0).Client
	if err := client.Set(t.Context(), "k", "v", 0).Err(); err != nil {
		t.Fatal(err)
	}

	added := s.cache(t, "add", "C2", "redis://:Hush@"+c2.Addr(), "--plain-keys", "Keep")
	if added.code != 0 || !strings.HasPrefix(added.stdout, "c2 is ") ||
		!strings.Contains(added.stderr, "only "+c2.Addr()+" is passed on: each sidecar takes credentials") {
		t.Errorf("cache add: %v", added)
	}
	// This server repeats the arguments of the commands that it does not know.
	c3 := rig.Redis(t, "--rename-command", "AUTH", "", "--rename-command", "HELLO", "")
	refused := s.cache(t, "add", "c3", c3.Addr())
	if !strings.Contains(refused.stderr, "unknown command") {
		t.Errorf("cache add of a server without AUTH: %v", refused)
	}
	ring := ringside(t, s.env, "ring", "--json", "--admin", s.admin)
	if all := fmt.Sprint(added, refused, ring, s.log.String()); ring.code != 0 || strings.Contains(all, "Hush") {
		t.Errorf("a password is shown:\n%s", all)
	}
}

func TestShardAddSaysWhereThePasswordGoes(t *testing.T) {
	ringside(t, nil, "shard", "add", "s2", "postgres://u:p@ss/word@h/app", "--copy-schema", "--admin", nobody).want(t, 1, "",
		"ringside: dsn carries a password, which must not travel: add `- { name: s2, dsn: \"postgres://u:***@h/app\" }` under "+
			"shards in every sidecar's file, with the password, and run `ringside shard add s2 -c FILE --copy-schema`\n")
}
