package main

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"ringside/internal/local/localcluster"
	"ringside/internal/rig"
	"ringside/sidecar/admin"
	"ringside/sidecar/topology"
)

// expect runs a command line against the sidecar, and matches its output with patterns in which … stands for any text.
func (s *served) expect(t *testing.T, line string, code int, stdout, stderr string) {
	t.Helper()
	line = strings.Replace(line, "--wait", "--wait --wait-limit 1m", 1)
	got := ringside(t, s.env, append(strings.Fields(line), "--admin", s.admin)...)
	got.match(t, line, code, stdout, stderr)
}

// match is expect for a command line that has run.
func (r result) match(t *testing.T, line string, code int, stdout, stderr string) {
	t.Helper()
	matches := func(pattern, text string) bool {
		return regexp.MustCompile(`(?s)^` + strings.ReplaceAll(regexp.QuoteMeta(pattern), "…", ".*") + `$`).MatchString(text)
	}
	if r.code != code || !matches(stdout, r.stdout) || !matches(stderr, r.stderr) {
		t.Fatalf("%s:\ngot %v\nwant %v", line, r, result{code, stdout, stderr})
	}
}

func (s *served) databases(t *testing.T) admin.DatabaseList {
	t.Helper()
	var list admin.DatabaseList
	got := ringside(t, s.env, "database", "list", "--json", "--admin", s.admin)
	if err := json.Unmarshal([]byte(got.stdout), &list); err != nil || len(list.Databases) != topology.Databases {
		t.Fatalf("%v: %v", err, got)
	}
	return list
}

// wantKeys checks which servers have how many keys in a database.
func (s *served) wantKeys(t *testing.T, n int, want map[string]int64) {
	t.Helper()
	if got := s.databases(t).Databases[n].Keys; !maps.Equal(got, want) {
		t.Fatalf("database %d has keys %v, want %v", n, got, want)
	}
}

// commandIn sends one command to a database of a sidecar or a cache server.
func commandIn(t *testing.T, addr string, db int, args ...any) string {
	t.Helper()
	client := rig.DialRedis(t, addr, db).Client
	defer client.Close()
	reply, err := client.Do(t.Context(), args...).Result()
	if err != nil {
		t.Fatalf("%v in database %d: %v", args, db, err)
	}
	return fmt.Sprint(reply)
}

func TestDatabaseMove(t *testing.T) {
	t.Parallel()
	s := serve(t, 3, "token")
	commandIn(t, s.servers[0].Addr(), 1, "MSET", "a", "1", "b", "2")
	s.expect(t, "database list", 0,
		"DATABASE  STATE   SERVER    KEYS\n0         spread  the ring  …\n1         unused  -         2 on c1\n", "")
	s.expect(t, "lookup --database 1 a", 0, "…cache     none yet (whole database 1)\n…", "")

	before := s.databases(t).Epoch
	s.expect(t, "database move 1 --to c2 --dry-run --wait", 0,
		"database 1 moves from c1 to c2\ndry run: nothing was changed\n", "")
	s.expect(t, "database move 1 --to c9", 1, "", "ringside: there is no cache server c9…")
	if list := s.databases(t); list.Epoch != before || list.Databases[1].State != admin.DatabaseUnused {
		t.Fatalf("after a dry run and a refusal: %+v", list)
	}
	s.expect(t, "database move 1 --to c2 --wait", 0, "database 1 is on c2, epoch …\n", "…")
	s.wantKeys(t, 1, map[string]int64{"c2": 2})
	s.expect(t, "database move 1 --to c2 --json", 0,
		`{"epoch":…,"state":"whole","summary":"database 1 is on c2"}`+"\n", "")
	if got := commandIn(t, s.redis, 1, "MGET", "a", "b"); got != "[1 2]" {
		t.Errorf("after the move: %s", got)
	}
	const table = "…\nDATABASE  STATE  SERVER\n1         whole  c2\n…"
	for _, line := range []string{"ring", "nodes", "top --once --every 100ms"} {
		s.expect(t, line, 0, table, "")
	}
	s.expect(t, "nodes --json", 0, `…"databases":[{"number":1,"state":"whole","server":"c2"}]…`, "")
	s.expect(t, "lookup --database 1 a", 0, "…cache     c2 (whole database 1)\n…", "")
	s.expect(t, "status", 0, "all is well\n…", "")

	// Keys of the same database on the destination must be neither overwritten nor served.
	commandIn(t, s.servers[2].Addr(), 1, "SET", "a", "other")
	s.expect(t, "database move 1 --to c3", 1, "", "ringside: …nothing was changed…")
	s.wantKeys(t, 1, map[string]int64{"c2": 2, "c3": 1})
	commandIn(t, s.servers[2].Addr(), 1, "DEL", "a")

	commandIn(t, s.servers[2].Addr(), 0, "CONFIG", "SET", "maxmemory", "1gb", "maxmemory-policy", "allkeys-lru")
	s.expect(t, "database move 1 --to c3", 0,
		"database 1 moves from c2 to c3, epoch …\n", "ringside: warning: c3 evicts any key…")
	const evicts = "warning: database 1 is on cache server c3, which evicts any key…"
	s.expect(t, "database list --wait", 0, "…\n1         whole   c3        2 on c3\n", "…"+evicts)
	s.expect(t, "status", 0, "…\n"+evicts, "")
}

func TestDatabase0WholeAndSpread(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	s := serve(t, 3, "token")
	var keys []any
	for i := range 30 {
		keys = append(keys, fmt.Sprint("k", i))
		commandIn(t, s.redis, 0, "SET", keys[i], "v")
	}
	// checkLookups compares lookup with the servers.
	checkLookups := func(whole bool) {
		t.Helper()
		for _, key := range keys {
			var l topology.Location
			got := ringside(t, s.env, "lookup", key.(string), "--json", "--admin", s.admin)
			if err := json.Unmarshal([]byte(got.stdout), &l); err != nil || l.Whole != whole || len(l.Cache) != 2 ||
				commandIn(t, s.servers[l.Cache[1]-'1'].Addr(), 0, "EXISTS", key) != "1" {
				t.Fatalf("%s is not where lookup says: %v", key, got)
			}
		}
	}
	s.expect(t, "database move 0 --to c2 --dry-run", 0, "database 0 moves from the ring to c2\n…", "")
	s.expect(t, "database move 0 --to c2 --wait", 0, "database 0 is on c2, epoch …\n", "…")
	checkLookups(true)
	if got := commandIn(t, s.redis, 0, append([]any{"EVAL", "return #KEYS", len(keys)}, keys...)...); got != "30" {
		t.Errorf("a script with all keys: %s", got)
	}
	s.expect(t, "database spread 0 --dry-run", 0,
		"database 0 moves from c2 to the ring\n…", "…where they are disposable…")
	s.expect(t, "database spread 0 --wait", 0, "database 0 is spread over the ring, epoch …\n", "…")
	checkLookups(false)
}

func TestServersWithDatabasesLeave(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	s := serveWith(t, 4, "token", "gossip: { listen: \"127.0.0.1:0\" }\n"+
		"databases: [{ number: 1, server: c1 }, { number: 2, server: c2 }]\n")
	commandIn(t, s.redis, 1, "SET", "job", "1")
	commandIn(t, s.redis, 2, "SET", "job", "2")
	commandIn(t, s.servers[0].Addr(), 7, "SET", "old", "7")
	for _, server := range s.servers[1:3] { // which leaves c4 as the best server for a database
		commandIn(t, server.Addr(), 0, "CONFIG", "SET", "maxmemory", "1gb", "maxmemory-policy", "allkeys-lru")
	}

	s.expect(t, "cache drain c1 --wait", 0, "database 1 moves from c1 to c4\nc1 is drained, and can be removed, epoch …\n",
		"…stay behind on c1 (1 in database 7). To take them along: `ringside database move 7 --to SERVER`…")
	s.expect(t, "database move 7 --to c4 --wait", 0, "database 7 is on c4, epoch …\n", "…")
	s.wantKeys(t, 7, map[string]int64{"c4": 1})
	s.expect(t, "cache remove c1 --wait", 0, "c1 is gone, epoch …\n", "…")

	s.expect(t, "cache weight c2 0 --wait", 0, "c2 is active, epoch …\n", "…")
	s.expect(t, "cache remove c2 --lose-keys", 1, "", "ringside: cache server c2 answers…")
	s.expect(t, "cache remove c2 --wait", 0, "database 2 moves from c2 to c4\nc2 is gone, epoch …\n", "…")
	if got := commandIn(t, s.redis, 1, "GET", "job") + commandIn(t, s.redis, 2, "GET", "job"); got != "12" {
		t.Errorf("after the moves: %s", got)
	}

	if err := s.servers[3].Kill(); err != nil {
		t.Fatal(err)
	}
	rig.Await(t, "c4 fails", func() bool { return ringside(t, s.env, "status", "--admin", s.admin).code == 1 })
	s.expect(t, "database list", 0, "…", "…warning: the keys on c4 are not counted…")
	s.expect(t, "cache remove c4", 1, "", "…c4 is unreachable and holds database 1, database 2, database 7: …--lose-keys`\n")
	s.expect(t, "cache remove c4 --lose-keys --wait", 0,
		"database 1 is given up; database 2 is given up; database 7 is given up\nc4 is gone, epoch …\n", "…")
}

func TestCancelTakesAMoveBack(t *testing.T) {
	t.Parallel()
	s := serveWith(t, 2, "token", "gossip: { listen: \"127.0.0.1:0\" }\ndatabases: [{ number: 1, server: c1 }]\n")
	commandIn(t, s.redis, 1, "EVAL", "for i = 1, 5000 do redis.call('SET', 'job:' .. i, i) end "+
		"return redis.call('SET', 'secret', 1)", 0)
	// The move cannot end, because the destination refuses one key. The checks before the commit would notice that, so
	// the refusal begins afterwards, while the test holds the driver's lease.
	ring := rig.Decode[struct{ Epoch int }](t, ringside(t, s.env, "ring", "--json", "--admin", s.admin).stdout)
	lease := fmt.Sprint("rs:driver:", ring.Epoch+1)
	commandIn(t, s.servers[0].Addr(), 0, "SET", lease, "the test")
	s.expect(t, "database move 1 --to c2", exitDone, "…", "…")
	commandIn(t, s.servers[1].Addr(), 0, "ACL", "SETUSER", "default", "resetkeys", "~rs:*", "~job:*")
	commandIn(t, s.servers[0].Addr(), 0, "DEL", lease)
	s.expect(t, "database list", 0, "…\n1         moving  from c1 to c2  …", "")
	rig.Await(t, "the refusal stops the move", func() bool {
		got := ringside(t, s.env, "status", "--admin", s.admin)
		return got.code == 1 && strings.HasPrefix(got.stdout, "the hand-over from c1 is stopped\n") &&
			strings.Contains(got.stdout, "NOPERM")
	})
	s.expect(t, "cache weight c1 2 --wait", exitFailed, "", "…another change is still being carried out…")
	s.expect(t, "cache cancel --wait", 0, "the change is taken back, epoch …\n", "…")
	s.expect(t, "database list", 0, "…\n1         whole   c1        5001 on c1\n", "")
}

func TestDatabaseCommandsRefuseBadInput(t *testing.T) {
	t.Parallel()
	s := serve(t, 1, "token")
	for line, want := range map[string]string{
		"database spread 1":         "only database 0 can be spread: the others are always whole\n",
		"database move 16 --to c1":  "there is no database 16: the numbers are 0 to 15\n",
		"lookup k --database=-1":    "there is no database -1: the numbers are 0 to 15\n",
		"database move 1":           "missing flags: --to=SERVER…",
		"database move one --to c1": "<number>: …",
	} {
		s.expect(t, line, exitUsage, "", "ringside: "+want)
	}
	for request, want := range map[string]string{
		`spread {"number":1}`:           "only database 0 can be spread",
		`spread {"number":0,"to":"c1"}`: "spread has no to",
		`spread {}`:                     "number is missing",
		`move {"number":1}`:             "to is missing",
		`move {"number":1,"to":""}`:     "name is missing",
		`move {"number":16,"to":"c1"}`:  "it must be from 0 to 15",
		`move {"number":"1","to":"c1"}`: "number must be a whole number",
	} {
		verb, body, _ := strings.Cut(request, " ")
		req, err := http.NewRequest(http.MethodPost, "http://"+s.admin+"/databases/"+verb, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		req.Close, req.Header = true, http.Header{"Authorization": {"Bearer token"}}
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(res.Body)
		if _ = res.Body.Close(); err != nil || res.StatusCode != http.StatusBadRequest || !strings.Contains(string(text), want) {
			t.Errorf("%s: %d %s, %v", request, res.StatusCode, text, err)
		}
	}
}

// A sidecar of an older build answers every lookup for database 0.
func TestLookupInADatabaseThatTheSidecarIgnores(t *testing.T) {
	got := ringside(t, nil, "lookup", "user:42", "--database", "1", "--json", "--admin", fakeSidecar(t).URL)
	if got.code != exitFailed || !strings.Contains(got.stdout, "knows only database 0") {
		t.Error(got)
	}
}

func TestDemoDatabases(t *testing.T) {
	for values, want := range map[string]string{
		"0":         "--database 0: write the number and the cache server, such as 0=c1",
		"x=c1":      "--database x=c1: write the number and the cache server, such as 0=c1",
		"1=c1 1=c2": "--database 1=c2: database 1 is given twice, first as 1=c1",
		"16=c1":     "--database 16=c1: the databases are 0 to 15",
		"1=spare":   "--database 1=spare: the cache servers are c1, c2, c3",
		"0=c1 3=c3": "<nil>",
	} {
		o := localcluster.DefaultOptions()
		var err error
		if o.Databases, err = parseDatabases(strings.Fields(values)); err == nil {
			err = o.Validate()
		}
		if fmt.Sprint(err) != want {
			t.Errorf("%s: %v", values, err)
		}
	}

	o := localcluster.Options{Dir: t.TempDir(), Databases: map[int]string{0: "c1"}}
	if err := checkKeptDatabases(o); err != nil {
		t.Errorf("an empty folder: %v", err)
	}
	if err := os.MkdirAll(filepath.Dir(o.TopologyFile()), 0o700); err != nil {
		t.Fatal(err)
	}
	caches := []topology.Cache{{Name: "c1", Addr: "h:1", Weight: 1, RunID: "r1"}, {Name: "c2", Addr: "h:2", Weight: 1, RunID: "r2"}}
	check := func(top *topology.Topology, err error) string {
		if err == nil {
			err = topology.Save(o.TopologyFile(), top)
		}
		if err != nil {
			t.Fatal(err)
		}
		return fmt.Sprint(checkKeptDatabases(o))
	}
	on := func(server string) (*topology.Topology, error) {
		return topology.FoundWith(topology.NewID(), caches, nil, []topology.Database{{Server: server}}, false)
	}
	for got, want := range map[string]string{
		check(on("c1")): "<nil>",
		check(on("c2")): "database 0 is on c2: start without --database and run `ringside database move 0 --to c1`",

		check(topology.Bootstrap(caches, nil)): "database 0 is spread over the ring: start without --database and run " +
			"`ringside cluster upgrade` and",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
