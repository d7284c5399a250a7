package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ringside/internal/rig"
)

const anyGossipPort = "gossip: { listen: \"127.0.0.1:0\" }\n"

func TestKeysThatStayBehindAreNamed(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	s := serveWith(t, 1, "token", anyGossipPort+"databases: [{ number: 0, server: c1 }, { number: 1, server: c1 }]\n")
	old := rig.Redis(t, "--databases", "32").Addr()
	s.expect(t, "cache add old "+old+" --wait", 0, "old is active…", "…")
	commandIn(t, old, 0, "SET", "stray", "1")
	commandIn(t, old, 1, "MSET", "a", "1", "b", "2")
	commandIn(t, old, 20, "MSET", "a", "1", "b", "2", "c", "3")
	const (
		in0    = "…1 key in database 0…`ringside cache adopt`"
		others = "…2 keys in database 1, which is on c1…3 keys in database 20, which clients cannot select…"
	)
	s.expect(t, "cache drain old --wait", 0, "old is drained…", in0+others)
	s.expect(t, "cache drain old", 0, "old is draining…", in0+others)
	s.expect(t, "cache adopt", 0, "…", "…")
	if got := commandIn(t, s.redis, 0, "GET", "stray"); got != "1" {
		t.Errorf("after the adoption: %s", got)
	}
	s.expect(t, "cache remove old --wait", 0, "old is gone…", "ringside: warning: old keeps 2 keys in database 1"+
		"…3 keys in database 20…")
}

func TestMovesAwayFromAOFWarn(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	s := serveWith(t, 2, "token", anyGossipPort+"databases: [{ number: 0, server: c1 }, { number: 1, server: c1 }]\n")
	s.expect(t, "database move 1 --to c2 --dry-run", 0, "…", "")
	commandIn(t, s.servers[0].Addr(), 0, "CONFIG", "SET", "appendonly", "yes")
	warning := func(n int) string {
		return fmt.Sprintf("…database %d moves from a server with AOF to one without (c2)…", n)
	}
	s.expect(t, "database move 0 --to c2 --dry-run", 0, "…", warning(0))
	s.expect(t, "database spread 0 --dry-run", 0, "…", warning(0))
	s.expect(t, "database move 1 --to c2 --dry-run", 0, "…", warning(1))
	s.expect(t, "database move 1 --to c2 --wait", 0, "…", warning(1))
	s.expect(t, "database move 1 --to c1 --dry-run", 0, "…", "")
	s.expect(t, "database move 1 --to c1 --wait", 0, "…", "…")
	s.expect(t, "cache drain c1", 0, "…", warning(0)+warning(1))
}

func TestAWholeDatabase0IsListedAloneAndSpreadWithAWarning(t *testing.T) {
	t.Parallel()
	s := serveWith(t, 2, "token", anyGossipPort+"databases: [{ number: 0, server: c2 }]\n")
	commandIn(t, s.redis, 0, "SET", "job", "1")
	if keys := s.databases(t).Databases[0].Keys; len(keys) != 1 || keys["c2"] == 0 {
		t.Errorf("database 0 has keys %v", keys)
	}
	s.expect(t, "database list", 0, "…\n0         whole  c2      at most … on c2 (…)\n", "")
	s.expect(t, "database spread 0 --dry-run", 0, "…", "ringside: warning: …job queues…CROSSSLOT…")
	s.expect(t, "database spread 0 --wait", 0, "…", "ringside: warning: …job queues…CROSSSLOT…")
	s.expect(t, "database spread 0", 0, "database 0 is spread over the ring…", "")
	if keys := s.databases(t).Databases[0].Keys; len(keys) != 2 {
		t.Errorf("spread, database 0 has keys %v", keys)
	}
}

func TestAStoppedDrainOfADatabaseNamesTheWayOut(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	s := serveWith(t, 2, "token", anyGossipPort+"databases: [{ number: 1, server: c1 }]\n")
	s.expect(t, "cache weight c1 0 --wait", 0, "…", "…")
	commandIn(t, s.redis, 1, "SET", "secret", "1")
	commandIn(t, s.servers[1].Addr(), 1, "SET", "other", "1")
	const move = "`ringside database move 1 --to SERVER`…"
	s.expect(t, "cache drain c1", 1, "", "…nothing was changed…"+move)
	commandIn(t, s.servers[1].Addr(), 1, "DEL", "other")

	// The trial passes, because it copies under names of ringside's own. The hand-over then waits for c2's permission,
	// and meanwhile the database gets a list, which c2 cannot take.
	commandIn(t, s.servers[1].Addr(), 0, "ACL", "SETUSER", "default", "resetkeys", "~rs:*")
	s.expect(t, "cache drain c1", 0, "database 1 moves from c1 to c2\n…", "…")
	commandIn(t, s.redis, 1, "RPUSH", "jobs", "1")
	commandIn(t, s.servers[1].Addr(), 0, "ACL", "SETUSER", "default", "allkeys", "-restore", "-rpush")
	const wayOut = "…is stopped…`ringside cache cancel --wait`, then " + move
	s.expect(t, "cache drain c1 --wait", 1, "…", wayOut)
	s.expect(t, "status", 1, wayOut, "…")

	s.expect(t, "cache cancel --wait", 0, "…", "…")
	s.expect(t, "cache add c3 "+rig.Redis(t).Addr()+" --weight 0 --wait", 0, "…", "…")
	s.expect(t, "database move 1 --to c3 --wait", 0, "database 1 is on c3…", "…")
	s.wantKeys(t, 1, map[string]int64{"c3": 2})
}

func TestTheRecipeForOneExistingRedis(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../docs/guides/cache-servers.md")
	if err != nil {
		t.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(page), "\n### Serve without a file")
	_, rest, found := strings.Cut(rest, "```yaml\n")
	recipe, _, _ := strings.Cut(rest, "```")
	if !found {
		t.Fatal("there is no recipe")
	}
	existing := rig.Redis(t).Addr()
	commandIn(t, existing, 0, "MSET", "a", "1", "b", "2")
	commandIn(t, existing, 3, "SET", "c", "3")

	// Only the addresses and the folder differ from the page.
	s := &served{admin: freeAddr(t), redis: freeAddr(t), env: map[string]string{"RINGSIDE_TOKEN": "token"}}
	recipe = strings.NewReplacer("127.0.0.1:6379", existing, "127.0.0.1:6380", s.redis, "127.0.0.1:6381", s.admin,
		"127.0.0.1:7946", "127.0.0.1:0").Replace(recipe)
	dir := t.TempDir()
	path := filepath.Join(dir, "ringside.yaml")
	if err := os.WriteFile(path, fmt.Appendf(nil, "%sdata_dir: %q\n", recipe, dir), 0o600); err != nil {
		t.Fatal(err)
	}
	s.start(t, path)

	const script = "return redis.call('GET', KEYS[1]) .. redis.call('GET', KEYS[2])"
	got := commandIn(t, s.redis, 0, "EVAL", script, 2, "a", "b") + commandIn(t, s.redis, 3, "GET", "c")
	if got != "123" {
		t.Errorf("the existing keys: %s", got)
	}
	s.expect(t, "database list", 0, "…\n0         whole  c1 …\n3         whole  c1      1 on c1\n", "")
	s.expect(t, "status", 0, "all is well\n…", "")
}
