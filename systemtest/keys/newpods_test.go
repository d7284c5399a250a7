package keys

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"ringside/internal/failpoint"
	"ringside/internal/rig"
)

// These tests guard that, without a catalog, the ring outlives its sidecars (P7, P9).

// A move is a change with a hand-over.
type move struct {
	name    string
	before  []string
	command string
}

var moves = []move{
	{"add", nil, "cache add c4 SPARE"},
	{"weight", nil, "cache weight c2 3"},
	{"drain", nil, "cache drain c1"},
	{"database move", nil, "database move 1 --to c2"},
	{"database 0 move", nil, "database move 0 --to c3"},
	{"database spread", []string{"database move 0 --to c3"}, "database spread 0"},
}

func rolloutWithTwoDatabases(t *testing.T) *rollout {
	p := newRollout(t)
	p.Plan.Config, p.databases = "databases: [{ number: 1, server: c1 }]", []int{0, 1}
	return p
}

// layoutText is what must not differ between the old sidecars and the new ones.
func (p *rollout) layoutText() string {
	p.t.Helper()
	type server struct {
		Name, State string
		Weight      int
		PlainKeys   string `json:"plain_keys"`
	}
	return fmt.Sprint(rig.Decode[struct{ Servers []server }](p.t, p.asked.Page("/changes")))
}

// wantSettled checks that the new sidecars have nothing to complain of, and can change the ring in their turn.
func (p *rollout) wantSettled() {
	p.t.Helper()
	p.AwaitMembers()
	p.awaitRest()
	p.deleteSome()
	p.change("cache weight c2 2")
	p.wantData()
	p.wantTidy()
	rig.Eventually(p.t, func() error { return p.asked.Run("status").Err() })
}

func TestAllSidecarsAreReplacedAfterAChange(t *testing.T) {
	t.Parallel()
	changes := map[string]func(p *rollout){
		"add and remove": func(p *rollout) { p.change("cache add c4 SPARE", "cache drain c1", "cache remove c1") },
		"remove":         func(p *rollout) { p.change("cache drain c1", "cache remove c1") },
		"set mode":       func(p *rollout) { p.change("cache set c1 --plain-keys keep") },
		"set addr": func(p *rollout) {
			moved := rig.NewRelay(p.t, p.server("c1").process.Addr(), nil)
			p.change("cache set c1 --addr " + moved.Addr())
			p.server("c1").relay.Refuse()
		},
		"failover":              (*rollout).failOver,
		"given up":              func(p *rollout) { p.giveUp(p.server("c1")) },
		"given up and returned": func(p *rollout) { p.giveUp(p.server("c1")); p.bringBack(p.server("c1")) },
	}
	for _, m := range moves {
		changes[m.name] = func(p *rollout) { p.change(append(m.before, m.command)...) }
	}
	for name, change := range changes {
		t.Run(name, func(t *testing.T) {
			rig.SoakIf(t, name != "add")
			t.Parallel()
			p := rolloutWithTwoDatabases(t)
			if strings.HasPrefix(name, "given up") { // a server with a whole database is never given up
				p.Plan.Config, p.databases = "", []int{0}
			}
			p.begin(2)
			change(p)
			p.deleteSome()
			before := p.layoutText()

			p.replace(3)
			if after := p.layoutText(); after != before {
				t.Errorf("the servers were %s, and are %s", before, after)
			}
			if c1 := p.server("c1"); name == "given up" {
				p.bringBack(c1)
			}
			p.wantSettled()
		})
	}
}

// failOver gives c1 the address of the spare, which becomes its replica and is promoted.
func (p *rollout) failOver() {
	p.t.Helper()
	old, next := p.server("c1"), p.server("c4")
	old.configure("repl-diskless-sync-delay", "0")
	rig.Must(p.t, next.direct.Do(p.t.Context(), "REPLICAOF", "127.0.0.1", old.process.Port()).Err())
	rig.Await(p.t, "the replica has the keys", func() bool { return next.info("master_link_status") == "up" })
	old.kill()
	rig.Must(p.t, next.direct.Do(p.t.Context(), "REPLICAOF", "NO", "ONE").Err())
	p.change("cache set c1 --addr SPARE")
	rig.Must(p.t, next.direct.Set(p.t.Context(), "rs:copy:replicas", 0, 0).Err()) // else hand-overs wait for a replica
}

// giveUp cuts a disposable server off until others serve its share, and writes the data again. The server still has
// keys that are deleted afterwards.
func (p *rollout) giveUp(s *server) {
	p.t.Helper()
	s.relay.Refuse()
	p.awaitDown(s.name)
	p.write()
}

func (p *rollout) bringBack(s *server) {
	p.t.Helper()
	s.relay.Heal()
	rig.Await(p.t, s.name+" is back", func() bool { return p.changesAt(p.asked).server(s.name).State == "active" })
	p.awaitRest()
}

func TestAllSidecarsAreReplacedDuringAChange(t *testing.T) {
	t.Parallel()
	const committed failpoint.Point = "committed" // no failpoint: the sidecar is killed when the command returns
	steps := []failpoint.Point{
		committed, failpoint.KeysOpen, failpoint.KeysCopied, failpoint.KeysHeld, failpoint.KeysExact,
		failpoint.KeysSealed, failpoint.KeysSwitched, failpoint.KeysDeleting, failpoint.KeysDeleted,
	}
	for _, m := range moves {
		for _, step := range steps {
			t.Run(m.name+"/"+string(step), func(t *testing.T) {
				rig.SoakIf(t, m.name != "drain" || step != failpoint.KeysSwitched)
				t.Parallel()
				p := rolloutWithTwoDatabases(t).beginFailing()
				p.change(m.before...)
				p.deleteSome()
				if step == committed {
					p.run(m.command)
				} else {
					p.holdAt(step, m.command)
				}
				if slices.Index(steps, step) >= slices.Index(steps, failpoint.KeysSwitched) || step == failpoint.KeysCopied {
					p.deleteSome() // of these keys, another server still has a value
				}

				p.replace(2)
				p.wantSettled()
			})
		}
	}
}

// The keys came from another proxy, and lie on the wrong servers.
func TestAllSidecarsAreReplacedAroundAnAdoption(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	p := newRollout(t)
	p.data = fill(t, p.server("c1").direct, 1500, 0)
	p.kept = p.data
	p.launch(2)
	p.awaitRecords(p.servers[:3]...)

	p.killAll()
	p.launch(2)
	p.AwaitMembers()
	p.asked.Run("cache", "drain", "c1").Fails("ringside cache adopt")
	p.change("cache adopt")
	p.deleteSome()

	p.replace(2)
	p.wantSettled()
}

// The first day's file has the key twemproxy, which must not count once a key has left the pool.
func TestAllSidecarsAreReplacedWhileTheyLeaveTwemproxy(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	const before, after failpoint.Point = "before", "after" // no failpoints
	for _, step := range []failpoint.Point{
		before, failpoint.KeysOpen, failpoint.KeysCopied, failpoint.KeysHeld, failpoint.KeysExact,
		failpoint.KeysSealed, failpoint.KeysSwitched, failpoint.KeysDeleting, failpoint.KeysDeleted, after,
	} {
		t.Run(string(step), func(t *testing.T) {
			t.Parallel()
			p := newRollout(t)
			p.Plan.Config = threePooled
			p.beginFailing().deleteSome()
			switch step {
			case before:
			case after:
				p.change("cache adopt")
			default:
				p.orderHold(step)
				p.asked.Begin("cache", "adopt")
				p.awaitFile(failpoint.Held, string(step))
			}

			p.replace(2)
			if step == before {
				p.AwaitMembers()
				p.change("cache adopt")
			}
			p.wantSettled()
		})
	}
}

// The file's first server has left, and has only the copy from before the last changes. The second is down, so that
// its keys fail. One sidecar has a saved topology from the first day.
func TestOldCopiesAndAnAbsentServerChangeNothing(t *testing.T) {
	t.Parallel()
	p := newRollout(t)
	p.Plan.Config = "plain_keys: keep"
	p.begin(2).awaitRecords(p.servers[:3]...)
	c1, c2, c3 := p.server("c1"), p.server("c2"), p.server("c3")
	firstCopy, outdated := c3.dump(copyKey), p.Sidecars[1]
	outdated.MustStop()
	p.change("cache add c4 SPARE")
	pointer := c1.dump(copyKey)
	p.change("cache drain c1", "cache remove c1")
	p.deleteSome()
	ring := p.changesAt(p.asked).ring()

	p.killAll()
	c1.restore(copyKey, pointer)
	c3.restore(copyKey, firstCopy)
	c2.relay.Refuse()
	p.asked = outdated.MustStart()
	p.wantRing(ring)
	p.killAll()
	c1.restore(copyKey, pointer)
	c3.restore(copyKey, firstCopy)
	p.launch(1)
	reachable := p.kept.without(c2.plainKeys())
	p.wantReadable(reachable)

	c2.relay.Heal()
	p.bringBack(c2)
	p.wantRing(ring)
	p.wantData()
}

// All servers of the file have left. Each has kept the topology in which it left.
func TestRemovedServersLeadToThePresentOnes(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	p := newRollout(t)
	p.Plan.Caches = p.Plan.Caches[:1]
	p.begin(1)
	p.change("cache add c4 SPARE", "cache drain c1", "cache remove c1")
	p.change("cache add c2 "+p.server("c2").relay.Addr(), "cache drain c4", "cache remove c4")
	p.deleteSome()
	p.replace(2)
	p.wantRing("c2 active 1")
}

// The only server with the latest copy is down at the start, and the latest change has not reached the other markers.
func TestALaterCopyIsTakenWhenItsServerReturns(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	p := newRollout(t)
	p.Plan.Config = "plain_keys: keep"
	p.begin(1).awaitRecords(p.servers[:3]...)
	c1, first := p.server("c1"), p.server("c2").dump(copyKey)
	p.change("cache set c1 --plain-keys auto", "cache set c2 --plain-keys auto", "cache set c3 --plain-keys disposable")
	before := p.layoutText()

	p.killAll()
	p.server("c2").restore(copyKey, first)
	p.server("c3").restore(copyKey, first)
	c1.relay.Refuse()
	p.launch(1)
	c1.relay.Heal()
	rig.Await(t, "the modes are the latest", func() bool { return p.layoutText() == before })
	p.wantData()
}

// Clients neither see nor destroy the copy, and uninstall finds it on servers that the file does not list.
func TestTheCopyIsRingsidesOwn(t *testing.T) {
	t.Parallel()
	p := newRollout(t)
	p.Plan.Config = "databases: [{ number: 0, server: c1 }]"
	p.launch(1)
	p.change("cache add c4 SPARE")
	p.awaitRecords(p.servers...)
	written := p.server("c1").info("cmdstat_hset")
	for _, whole := range []bool{true, false} {
		p.asked.Want("OK", "FLUSHALL")
		p.asked.Want("0", "DBSIZE")
		keys, _, err := p.asked.Client.Scan(t.Context(), 0, "", 1000).Result()
		rig.Must(t, err)
		wantSameKeys(t, "SCAN and KEYS", append(keys, p.asked.Client.Keys(t.Context(), "*").Val()...), nil)
		if key, err := p.asked.Client.RandomKey(t.Context()).Result(); err != redis.Nil {
			t.Errorf("RANDOMKEY: %q, %v", key, err)
		}
		if info := p.asked.Client.Info(t.Context(), "keyspace").Val(); strings.Contains(info, "db0") {
			t.Errorf("INFO counts ringside's keys: %s", info)
		}
		if err := p.asked.Client.Del(t.Context(), copyKey).Err(); err == nil {
			t.Error("a client may delete the copy")
		}
		if c1 := p.server("c1"); len(c1.keys(copyKey)) != 1 || c1.info("cmdstat_hset") != written {
			t.Error("the copy is gone, or was written again")
		}
		if whole {
			p.change("database spread 0")
			written = p.server("c1").info("cmdstat_hset")
		}
	}

	p.asked.MustStop()
	rig.Must(t, os.RemoveAll(filepath.Join(p.Dir, p.asked.Name)))
	rig.Command{}.Run(t, p.asked.Binary, "uninstall", "-c", p.asked.ConfigFile, "--yes").Succeeds()
	for _, s := range p.servers {
		wantSameKeys(t, s.name+" after uninstall", s.keys("*"), nil)
	}
}

// A build that writes no copies has made the last change. Its markers show that the copies are old.
func TestAnOldCopyIsNotBelieved(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	p := newRollout(t).begin(1)
	p.awaitRecords(p.servers[:3]...)
	first := p.server("c1").dump(copyKey)
	p.change("cache weight c2 3")
	p.killAll()
	for _, s := range p.servers[:3] {
		s.restore(copyKey, first)
	}

	p.launch(1)
	p.asked.Run("status").Fails("ring was lost")
	p.awaitRest()
	p.change("cache adopt")
	p.wantData()
}
