package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"ringside/internal/local/localcluster"
	"ringside/internal/nearcache"
	"ringside/internal/rig"
	"ringside/sidecar/admin"
	"ringside/sidecar/topology"
)

const nearHeader = "KEYS … STATE … LEASE  WRITES WAIT  IN THE FILE\n"

// The cluster has no catalog.
func TestNearPrefixesAreSetAndTurnedOff(t *testing.T) {
	t.Parallel()
	s := serve(t, 2, "token")
	s.expect(t, "near list", 0, "nothing is near\n", "")
	s.expect(t, "near off --wait", 0, "nothing is near\n", "")
	s.expect(t, "near set flags: 20ms --wait", 0, `the near cache is on for prefix "flags:" with a lease of 20ms, epoch …`+
		"\neach write of plain keys with this prefix takes 20ms longer\n", "…")
	s.expect(t, "near set flags: 1500us --wait --json", 0, `{"epoch":…,"records":[{"prefix":"flags:","state":"on",`+
		`"lease_ms":1.5,"reads_ms":1.5,"writes_ms":1.5}],"nowait":false}`+"\n", "…")
	s.expect(t, "near set conf: 5ms", 0, "…", "")
	s.expect(t, "near list --wait", 0, nearHeader+
		`prefix "flags:"  on     1.5ms  1.5ms        -`+"\n"+`prefix "conf:"   on     5ms    5ms          -`+"\n", "…")
	s.expect(t, "near off flags: --wait", 0,
		`the near cache is off for prefix "flags:", epoch …`+"\nwrites of plain keys with this prefix do not wait\n", "…")
	s.expect(t, "near off flags:", 0, `the near cache is off for prefix "flags:"…`, "")
	s.expect(t, "near set more: 5ms", 0, "…", "")
	s.expect(t, "near off --wait", 0, `…off for prefix "conf:"…off for prefix "more:"…`, "…")
	s.expect(t, "near list --json", 0, `{"epoch":…,"records":[],"nowait":false}`+"\n", "")
}

func TestNearCommandsRefuseBadInput(t *testing.T) {
	t.Parallel()
	s := serve(t, 1, "token")
	for line, want := range map[string]string{
		"near set flags:":    `expected "<lease>"…`,
		"near set flags: 5":  `<lease>: "5" needs a unit…`,
		"near set flags: 0s": "the lease is 0: to turn the near cache off, use `ringside near off`\n",
	} {
		s.expect(t, line, exitUsage, "", "ringside: "+want)
	}
	for line, want := range map[string]string{
		"near set flags: 1h":   "the lease is 1h0m0s: it must be from 1ms to …, which is half of view_ttl\n",
		"near set flags:* 5ms": `the prefix is "flags:*": a prefix is not a pattern, so leave the * out` + "\n",
		"near off flags:":      "prefix \"flags:\" is not near: see `ringside near list`\n",
	} {
		s.expect(t, line, exitFailed, "", "ringside: "+want)
	}
	ringside(t, s.env, "near", "off", "", "--admin", s.admin).
		want(t, exitUsage, "", "ringside: the name of the keyspace or prefix is empty\n")

	for _, test := range []struct {
		method, token, body string
		status              int
		want                string
	}{
		{"GET", "", "", 200, `"records":[]`},
		{"POST", "", `{"off":true}`, 401, "changes need the token"},
		{"POST", "wrong", `{"off":true}`, 401, "the token is wrong"},
		{"PUT", "token", `{"off":true}`, 405, "GET, HEAD or POST"},
		{"POST", "token", `{}`, 400, "either lease or off"},
		{"POST", "token", `{"name":"a","lease":"5ms","off":true}`, 400, "either lease or off"},
		{"POST", "token", `{"lease":"5ms"}`, 400, "name is missing"},
		{"POST", "token", `{"name":"","off":true}`, 400, "name is missing"},
		{"POST", "token", `{"name":"a","lease":5}`, 400, "lease must be text"},
		{"POST", "token", `{"name":"a","lease":"soon"}`, 400, "is no duration"},
		{"POST", "token", `{"name":"a","lease":"0s"}`, 400, "the lease is 0s"},
		{"POST", "token", `{"name":"a","off":true}`, 404, "is not near"},
	} {
		req, err := http.NewRequest(test.method, "http://"+s.admin+"/near", strings.NewReader(test.body))
		if err != nil {
			t.Fatal(err)
		}
		if req.Close = true; test.token != "" {
			req.Header.Set("Authorization", "Bearer "+test.token)
		}
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(res.Body)
		if _ = res.Body.Close(); err != nil || res.StatusCode != test.status || !strings.Contains(string(text), test.want) {
			t.Errorf("%+v: %d %s, %v", test, res.StatusCode, text, err)
		}
	}
	s.expect(t, "near list", 0, "nothing is near\n", "")
}

// warning returns the warning of a kind that status has, with its cure; "" if it has none.
func (s *served) warning(t *testing.T, kind admin.ProblemKind) string {
	t.Helper()
	var status struct {
		Warnings []admin.Problem `json:"warning_details"`
	}
	got := ringside(t, s.env, "status", "--json", "--admin", s.admin)
	if err := json.Unmarshal([]byte(got.stdout), &status); err != nil {
		t.Fatalf("%v: %v", err, got)
	}
	for _, w := range status.Warnings {
		if w.Kind == kind {
			return w.String()
		}
	}
	return ""
}

// pipelining returns a function that sends each of some commands to the sidecar 500 times.
func (s *served) pipelining(t *testing.T) func(commands ...string) {
	client := rig.DialRedis(t, s.redis, 0).Client
	return func(commands ...string) {
		t.Helper()
		pipe := client.Pipeline()
		for _, command := range commands {
			var args []any
			for word := range strings.FieldsSeq(command) {
				args = append(args, word)
			}
			for range 500 {
				pipe.Do(t.Context(), args...)
			}
		}
		if _, err := pipe.Exec(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}

// topShows reports whether one view of top has all of these texts, with single spaces between its columns.
func (s *served) topShows(t *testing.T, texts ...string) bool {
	t.Helper()
	view := ringside(t, s.env, "top", "--once", "--every", "100ms", "--admin", s.admin).stdout
	view = strings.Join(strings.Fields(view), " ")
	for _, text := range texts {
		if !strings.Contains(view, text) {
			return false
		}
	}
	return true
}

func TestNearRowsFromTheAdviceToTheHits(t *testing.T) {
	t.Parallel()
	dsn := rig.OwnPostgres(t, nil).Database(t)
	runSQL(t, dsn, "create table users (id bigint primary key, name text); insert into users values (1, 'Ada')")
	s := serveWith(t, 1, "token", fmt.Sprintf(`gossip: { listen: "127.0.0.1:0" }
loops: 1
invalidation: off
catalog: { dsn: %[1]q }
shards: [{ name: s1, dsn: %[1]q }]
keyspaces: [{ name: user, pattern: "user:{id:int}", table: users, ttl: 10m }]
`, dsn))
	commandIn(t, s.redis, 0, "GET", "user:1")
	send := s.pipelining(t)
	rig.Await(t, "top proposes the near cache", func() bool {
		send("HGET user:1 name", "INCR counter")
		return s.topShows(t, "would gain: ringside near set user 5ms", "counter")
	})
	if s.topShows(t, "near set counter") || s.topShows(t, "NEAR HITS/S") {
		t.Error("top proposes a key that is only written, or has near hits already")
	}

	s.expect(t, "near set user: 5ms", exitFailed, "", "ringside: …name the keyspace, as in `ringside near set user 5ms`\n")
	s.expect(t, "near set user 5ms", 0, "the near cache is starting for keyspace user with a lease of 5ms, epoch …\n"+
		"each write of its rows takes 5ms longer\n", "")
	s.expect(t, "near list --wait", 0, nearHeader+"keyspace user  on     5ms    5ms          -\n", "…")
	rig.Await(t, "top shows near hits", func() bool {
		send("GET user:1")
		return s.topShows(t, "NEAR HITS/S", "NEAR CACHE user:1 c1")
	})
	if s.topShows(t, "would gain") {
		t.Error("top proposes what is near")
	}
	s.expect(t, "near off user", 0, "the near cache is stopping for keyspace user, epoch …\n"+
		"each write of its rows takes 5ms longer until the change has settled\n", "")
}

// expectStatusWithout checks the status of a server that has been denied a command since the sidecar started. Warnings
// do not fail status. The lack of the command is the only problem, and only if a probe has found it by now.
func (s *served) expectStatusWithout(t *testing.T, command, stdout string) {
	t.Helper()
	got := ringside(t, s.env, "status", "--admin", s.admin)
	if strings.Contains(got.stdout, "it refuses "+command) {
		got.match(t, "status", exitFailed, stdout, "ringside: not all is well: 1 to fix\n")
	} else {
		got.match(t, "status", exitDone, "all is well\n"+stdout, "")
	}
}

func TestStatusWarnsOfAServerThatRefusesTheNearCache(t *testing.T) {
	t.Parallel()
	s := serve(t, 1, "token")
	commandIn(t, s.servers[0].Addr(), 0, "ACL", "SETUSER", "default", "-client|tracking")
	commandIn(t, s.redis, 0, "SET", "flags:a", "1")
	s.expect(t, "near set flags: 5ms --wait", 0, "…", "…")
	send := s.pipelining(t)
	rig.Await(t, "status warns", func() bool {
		send("GET flags:a") // fails the test unless reads go on
		return s.warning(t, admin.CacheRefusesNear) != ""
	})
	s.expectStatusWithout(t, "CLIENT TRACKING",
		"…warning: cache server c1 refuses the near cache: …NOPERM…fix: allow …CLIENT TRACKING…")
	s.expect(t, "near off --wait", 0, "…", "…")
	s.expectStatusWithout(t, "CLIENT TRACKING", "…")
	if got := s.warning(t, admin.CacheRefusesNear) + s.warning(t, admin.NearFileDiffers); got != "" {
		t.Errorf("with nothing near: %s", got)
	}
}

func TestAStalledNearChangeSaysWhatHoldsItUp(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	s := serve(t, 1, "token")
	commandIn(t, s.redis, 0, "SET", "flags:a", "1")
	commandIn(t, s.servers[0].Addr(), 0, "ACL", "SETUSER", "default", "-client|list") // which the fence needs
	s.expect(t, "near set flags: 5ms", 0, "the near cache is starting …", "")
	rig.Await(t, "status warns", func() bool { return s.warning(t, admin.NearStalled) != "" })
	s.expectStatusWithout(t, "CLIENT LIST",
		`…warning: a change of the near cache for prefix "flags:" is stalled: …NOPERM…fix: …`)
	s.expect(t, "near list", 0, "…starting…", `ringside: warning: the change of prefix "flags:" is held up: …NOPERM…`)
	got := ringside(t, s.env, "near", "set", "flags:", "5ms", "--wait", "--wait-limit", "1ms", "--admin", s.admin)
	if _, last, _ := strings.Cut(got.stderr, "has not ended"); got.code != exitFailed || !strings.Contains(last, "NOPERM") {
		t.Errorf("a wait that expires: %v", got)
	}

	commandIn(t, s.servers[0].Addr(), 0, "ACL", "SETUSER", "default", "+client|list")
	s.expect(t, "near list --wait", 0, nearHeader+`prefix "flags:"  on …`, "…")
	if got := s.warning(t, admin.NearStalled); got != "" {
		t.Errorf("after the cure: %s", got)
	}
}

func TestStatusComparesTheFileWithTheNearRecords(t *testing.T) {
	t.Parallel()
	cache, seed, kept := rig.Redis(t), freeAddr(t), t.TempDir()
	format1, err := topology.Bootstrap([]topology.Cache{{Name: "c1", Addr: cache.Addr(), Weight: 1}}, nil)
	if err == nil {
		err = topology.Save(filepath.Join(kept, "topology"), format1)
	}
	if err != nil {
		t.Fatal(err)
	}
	start := func(name, dir, more string) *served {
		s := &served{admin: freeAddr(t), redis: freeAddr(t), env: map[string]string{"RINGSIDE_TOKEN": "token"}}
		path := filepath.Join(dir, "ringside.yaml")
		text := fmt.Sprintf("name: %s\ndata_dir: %q\nredis: { listen: %q }\nadmin: { listen: %q, token: token }\n"+
			"limits: { cache_down_after: 20s }\ncaches: [{ name: c1, addr: %q }]\n"+
			"near_prefixes: [{ prefix: \"flags:\", lease: 5ms }]\n%s", name, dir, s.redis, s.admin, cache.Addr(), more)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		s.start(t, path)
		return s
	}
	s := start("a1", kept, fmt.Sprintf("gossip: { listen: %q }\n", seed))
	warns := func(kind admin.ProblemKind, text string) {
		t.Helper()
		rig.Await(t, "status warns: "+text, func() bool { return strings.Contains(s.warning(t, kind), text) })
	}
	warns(admin.NearFileDiffers, "run `ringside cluster upgrade`")
	s.expect(t, "near set flags: 5ms", exitFailed, "", "ringside: …format 1: run `ringside cluster upgrade` first\n")

	s.expect(t, "cluster upgrade --wait", exitDone, "…", "…")
	rig.Await(t, "the file's setting is recorded", func() bool {
		return strings.Contains(ringside(t, s.env, "near", "list", "--admin", s.admin).stdout, "flags:")
	})
	s.expect(t, "near set flags: 80ms --wait", 0, "…", "…")
	warns(admin.NearFileDiffers, "which has a lease of 80ms")
	start("a2", t.TempDir(), fmt.Sprintf("view_ttl: 100ms\ngossip: { listen: \"127.0.0.1:0\", join: [%q] }\n", seed))
	warns(admin.NearLeaseLong, "view_ttl is 100ms (seen by a2)")

	s.expect(t, "near off --wait", 0, "…", "…")
	s.expect(t, "near list", 0, nearHeader+`prefix "flags:"  off    -      -            5ms`+"\n", "")
	warns(admin.NearFileDiffers, "run `ringside near set flags: 5ms`")
	s.expect(t, "near set flags: 5ms", 0, "…", "")
	rig.Await(t, "no warning is left", func() bool {
		return s.warning(t, admin.NearFileDiffers)+s.warning(t, admin.NearLeaseLong) == ""
	})
}

func TestDemoNear(t *testing.T) {
	ringside(t, nil, "demo", "--near", "1s").
		want(t, exitUsage, "", "ringside: --near is 1s: it must be from 1ms to 500ms, which is half of view_ttl\n")

	o := localcluster.Options{Dir: t.TempDir(), Near: 5 * time.Millisecond}
	if err := errors.Join(checkNear(o), os.MkdirAll(filepath.Dir(o.TopologyFile()), 0o700)); err != nil {
		t.Fatalf("an empty folder: %v", err)
	}
	caches := []topology.Cache{{Name: "c1", Addr: "h:1", Weight: 1, RunID: "r1"}}
	after := func(leases ...time.Duration) (*topology.Topology, error) {
		top, err := topology.FoundWith(topology.NewID(), caches, nil, nil, false)
		for _, lease := range leases {
			if err == nil {
				top, err = topology.SetNear(top, nearcache.Setting{Keys: nearcache.Keys{Keyspace: "user"}, Lease: lease})
			}
		}
		return top, err
	}
	check := func(top *topology.Topology, err error) string {
		if err == nil {
			err = topology.Save(o.TopologyFile(), top)
		}
		if err != nil {
			t.Fatal(err)
		}
		return fmt.Sprint(checkNear(o))
	}
	const cure = ": start without --near and run "
	for _, test := range []struct{ got, want string }{
		{check(after()), "<nil>"},
		{check(after(o.Near)), "<nil>"},
		{check(after(2 * o.Near)), "whose lease is 10ms" + cure + "`ringside near set user 5ms`"},
		{check(after(o.Near, 0)), "whose near cache was turned off" + cure},
		{check(topology.Bootstrap(caches, nil)), "of format 1" + cure + "`ringside cluster upgrade` and"},
	} {
		if !strings.Contains(test.got, test.want) {
			t.Errorf("got %s, want %s", test.got, test.want)
		}
	}
}
