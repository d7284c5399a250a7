package proxy

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ringside/internal/local/realredis"
	"ringside/internal/rig"
	"ringside/resp"
	"ringside/sidecar/topology"
)

// toyFleet is a proxy before servers that can load the module of testdata/module, in a cluster of format 2.
type toyFleet struct {
	*motion
	module string
}

// withToys starts one server for each of loaded: "toy" has the module, "toy 2" its other version, "" none. whole says
// which databases are whole, and where.
func withToys(t *testing.T, whole map[int]string, loaded ...string) *toyFleet {
	t.Helper()
	f := &toyFleet{&motion{carrier: &testCarrier{wires: map[string]*wire{}}}, filepath.Join(t.TempDir(), "toy.so")}
	compile := exec.Command("cc", "-shared", "-fPIC", "-o", f.module, "testdata/module/toy.c")
	if out, err := compile.CombinedOutput(); err != nil {
		t.Fatalf("compiling the module: %v\n%s", err, out)
	}
	var servers []*realredis.Server
	var caches []topology.Cache
	for i, module := range loaded {
		s, name := rig.Redis(t, "--enable-module-command", "yes"), fmt.Sprint("c", i+1)
		servers = append(servers, s)
		caches = append(caches, topology.Cache{Name: name, Addr: s.Addr(), Weight: 1, RunID: runIDAt(t, s.Addr())})
		f.direct, f.carrier.wires[name] = append(f.direct, dial(t, s.Addr())), dial(t, s.Addr())
		if args, ok := strings.CutPrefix(module, "toy"); ok {
			f.direct[i].want("MODULE LOAD "+f.module+args, replyOK)
		}
	}
	f.bench = startBefore(t, caches, nil)
	f.caches = servers
	f.liftWaits()
	f.plain.Store(f.carrier)
	content := f.holder.Current().Content()
	content.Epoch++
	content.Format, content.ID = topology.Format2, "9f86d081884c7d65"
	for n := range topology.Databases {
		if server, ok := whole[n]; ok {
			content.Databases = append(content.Databases, topology.Database{Number: n, Server: server, First: server})
		}
	}
	f.follow(topology.New(content))
	return f
}

// asked returns how often a server has run COMMAND.
func (f *toyFleet) asked(server string) int {
	_, rest, _ := strings.Cut(f.serverOf(server).do("INFO commandstats"), "cmdstat_command:calls=")
	calls, _, _ := strings.Cut(rest, ",")
	n, _ := strconv.Atoi(calls) // there is no such line before the first call
	return n
}

// ageReplies makes what the servers have said old enough to be renewed.
func (b *bench) ageReplies() {
	l := b.server.commands.learner
	l.mu.Lock()
	defer l.mu.Unlock()
	aged := *l.known.Load()
	aged.replies = map[process]commandReply{}
	for p, reply := range l.known.Load().replies {
		reply.at -= int64(relearnAfter)
		aged.replies[p] = reply
	}
	l.known.Store(&aged)
}

func missingOn(command, servers string) string {
	return "-ERR " + command + " is not offered by ringside until all cache servers have it; it is missing on " +
		servers + "\r\n"
}

func TestLearnedCommandsInASpreadDatabase(t *testing.T) {
	t.Parallel()
	f := withToys(t, nil, "toy", "toy")
	one, two, direct := f.keyOn("c1", 0), f.keyOn("c2", 0), f.direct[0]
	w := f.dial()

	t.Run("the first calls go to their keys' servers, in order", func(*testing.T) {
		w.wantAll("SET "+one+" 0", replyOK, "toy.set "+one+" 1", replyOK, "TOY.SET "+two+" 2", replyOK,
			"GET "+one, bulk("1"), "Toy.Get "+two, bulk("2"), "TOY.BOX GET "+two, bulk("2"), "TOY.BOX HELP", ":2\r\n")
		f.direct[1].want("GET "+two, bulk("2"))
		w.wantAll("TOY.MSET {a}1 x {a}2 y", replyOK, "TOY.MSET "+one+" x "+two+" y", refusalOf(errCrossSlot))
	})
	t.Run("in a transaction", func(*testing.T) {
		w.wantAll("MULTI", replyOK, "TOY.SET "+two+" 3", replyQueued, "TOY.GET "+two, replyQueued,
			"EXEC", "*2\r\n"+replyOK+bulk("3"))
		w.wantAll("MULTI", replyOK, "TOY.SET "+two+" 4", replyQueued, "TOY.SET "+one+" 4", refusalOf(errCrossSlot),
			"EXEC", refusalOf(errExecAbort))
	})
	t.Run("rows and reserved names are refused", func(*testing.T) {
		w.wantPrefix("TOY.SET user:1 x", "-ERR TOY.SET does not apply to user:1: it is a row")
		w.wantPrefix("TOY.MSET {user:1} x user:1 y", "-ERR TOY.MSET does not apply to user:1: it is a row")
		w.wantPrefix("TOY.SET rs:ring x", "-ERR keys that begin with rs:")
		w.want("MULTI", replyOK)
		w.wantPrefix("TOY.SET user:1 x", "-ERR user:1 cannot be used with MULTI")
		w.want("EXEC", refusalOf(errExecAbort))
		for _, d := range f.direct {
			d.want("EXISTS user:1", ":0\r\n")
		}
	})
	t.Run("what names no keys or is not about data is refused", func(*testing.T) {
		const spread, never = " in a spread database: " + whyNoKeys, ": " + whyNotData
		for call, why := range map[string]string{
			"TOY.SIZE": spread, "TOY.LAST a b": spread, "TOY.IDLE a 0": spread, "TOY.ADMIN k": never, "TOY.MODE": never,
		} {
			name := strings.Fields(call)[0]
			w.want(call, "-ERR "+name+" is not offered by ringside"+why+"\r\n")
			w.want("MULTI", replyOK)
			w.wantPrefix(call, "-ERR "+name+" is not offered by ringside inside MULTI")
			w.want("EXEC", refusalOf(errExecAbort))
		}
		w.wantPrefix("TOY.GET", "-ERR TOY.GET without a key is not offered")
	})
	t.Run("what no server has is refused in Redis's words", func(*testing.T) {
		for _, call := range []string{"TOY.NONE a b", "TOY.BOX none", "TOY.BOX", "GET", "OBJECT none", "CLIENT none"} {
			w.want(call, direct.do(call))
			w.wantAll("MULTI", replyOK, call, direct.do(call), "EXEC", refusalOf(errExecAbort))
		}
	})
	t.Run("a blocking command holds up no other client", func(t *testing.T) {
		id := strings.Trim(w.do("CLIENT ID"), ":\r\n")
		w.send("TOY.BLOCK " + one + " 0")
		rig.Await(t, "blocked", func() bool {
			return strings.Contains(direct.do("INFO clients"), "blocked_clients:1")
		})
		for range f.server.workers {
			f.dial().want("TOY.GET "+one, bulk("1"))
		}
		onLoops(f.server, func(w *worker) bool {
			for _, cl := range w.roster.clients {
				if cl.isBlocked() && cl.session.own.grace >= 0 {
					t.Error("the wait is limited, although the proxy does not know the command's timeout")
				}
			}
			return true
		})
		f.dial().want("CLIENT UNBLOCK "+id, ":1\r\n")
		if got := w.reply(); got[0] != ':' {
			t.Errorf("%q", got)
		}
	})
	t.Run("a pause of writes holds learned writes only", func(t *testing.T) {
		other := f.dial()
		other.want("CLIENT PAUSE 600000 WRITE", replyOK)
		w.send("TOY.GET "+one, "TOY.SET "+one+" later")
		if got := w.reply(); got != bulk("1") {
			t.Errorf("%q", got)
		}
		other.wantAll("TOY.GET "+one, bulk("1"), "CLIENT UNPAUSE", replyOK)
		if got := w.reply(); got != replyOK {
			t.Errorf("%q", got)
		}
	})
	t.Run("a call is counted under its name", func(t *testing.T) {
		w.do("TOY.BOX GET k")
		var calls uint64
		for i, n := range f.server.gather().commands {
			if info := f.server.commands.infoAt(i); info != nil && info.Name == "toy.box|get" {
				calls = n
			}
		}
		if calls != 2 {
			t.Errorf("%d calls were counted, want 2", calls)
		}
	})
	t.Run("at the gate of a hand-over, keys are carried first", func(*testing.T) {
		queued, other := f.dial(), f.keyOn("c1", 1)
		w.want("SET "+other+" there", replyOK)
		queued.wantAll("MULTI", replyOK, "TOY.GET "+other, replyQueued)
		content := f.holder.Current().Content()
		content.Epoch, content.Format, content.ID = content.Epoch+1, topology.Format1, "" // which carries on demand
		f.follow(topology.New(content))
		f.drain("c1")
		f.handOver()
		rig.Await(t, "the loops have heard", func() bool {
			heard := onLoops(f.server, func(w *worker) bool { return w.route([]byte(one)).server == 1 })
			return !slices.Contains(heard, false)
		})
		w.want("TOY.GET "+one, bulk("later"))
		queued.want("EXEC", "*1\r\n"+bulk("there"))
		f.direct[1].want("EXISTS "+one+" "+other, ":2\r\n")
	})
}

// COMMAND and its subcommands show what the servers show, if these are all alike.
func TestCommandShowsLearnedCommands(t *testing.T) {
	t.Parallel()
	f := withToys(t, nil, "toy", "toy")
	for _, hello := range []string{"HELLO 2", "HELLO 3"} {
		w, direct := f.dial(), f.direct[0]
		w.do(hello)
		direct.do(hello)
		for _, call := range []string{
			"COUNT", "INFO toy.set TOY.LAST toy.box|get none get zrank", "DOCS toy.set", "GETKEYS TOY.MSET a 1 b 2",
			"GETKEYS TOY.LAST a b", "GETKEYSANDFLAGS TOY.GET a", "GETKEYS TOY.SIZE a", "GETKEYS TOY.NONE a",
			"GETKEYS GET", "GETKEYS EVAL s 0", "GETKEYS LMPOP 0 k LEFT", "GETKEYS ZRANK z a WITHSCORE",
		} {
			w.want("COMMAND "+call, direct.do("COMMAND "+call))
		}
		// Subcommands of CLIENT are the sidecar's own.
		names := func(w *wire, call string) []string {
			return slices.Sorted(slices.Values(slices.DeleteFunc(arrayOf(w.do(call)), isOwnCommand)))
		}
		for _, filter := range []string{"", "FILTERBY MODULE toy", "FILTERBY PATTERN TOY.*", "FILTERBY ACLCAT hash"} {
			got, want := names(w, "COMMAND LIST "+filter), names(direct, "COMMAND LIST "+filter)
			if !slices.Equal(got, want) || len(got) == 0 {
				t.Errorf("COMMAND LIST %s: %q, want %q", filter, got, want)
			}
		}
		all, _, err := resp.Decode([]byte(w.do("COMMAND")))
		if err != nil || fmt.Sprintf(":%d\r\n", len(all.Elems)) != direct.do("COMMAND COUNT") {
			t.Errorf("COMMAND has %d entries, %v", len(all.Elems), err)
		}
		w.wantAll("MULTI", replyOK, "COMMAND GETKEYS TOY.MSET a 1 b 2", replyQueued,
			"EXEC", "*1\r\n*2\r\n"+bulk("a")+bulk("b"))
	}
}

func TestLearnedCommandsFollowTheFleet(t *testing.T) {
	t.Parallel()
	f := withToys(t, nil, "toy", "", "")
	w, key := f.dial(), f.keyOn("c1", 0)
	w.want("TOY.GET "+key, missingOn("TOY.GET", "c2, c3"))
	w.wantAll("MULTI", replyOK, "TOY.GET "+key, missingOn("TOY.GET", "c2, c3"), "EXEC", refusalOf(errExecAbort))
	w.want("COMMAND INFO toy.get", "*1\r\n$-1\r\n")
	w.want("COMMAND DOCS toy.get", "*0\r\n")

	// c3 leaves.
	f.drain("c3")
	f.follow(topology.Finish(f.holder.Current(), []topology.Handover{f.h}, true))
	w.want("TOY.GET "+key, missingOn("TOY.GET", "c2"))

	// c2 restarts with the module: the very next call works.
	if err := f.caches[1].Restart(t.Context()); err != nil {
		t.Fatal(err)
	}
	f.direct[1] = dial(t, f.caches[1].Addr())
	f.direct[1].want("MODULE LOAD "+f.module, replyOK)
	f.adopt("c2", runIDAt(t, f.caches[1].Addr()))
	w.wantPrefix("COMMAND INFO toy.get", "*1\r\n*10\r\n"+bulk("toy.get"))
	rig.Await(t, "the key is served", func() bool {
		got := w.do("TOY.GET " + key)
		if strings.Contains(got, "TOY.GET") {
			t.Fatal(got)
		}
		return got == "$-1\r\n"
	})
}

func TestAModuleThatIsLoadedLaterIsLearned(t *testing.T) {
	t.Parallel()
	f := withToys(t, nil, "")
	began := time.Now()
	for range 4 { // on both loops
		w := f.dial()
		for range 50 {
			w.wantPrefix("TOY.GET k", "-ERR unknown command 'TOY.GET'")
		}
	}
	if calls, most := f.asked("c1"), 1+int(time.Since(began)/relearnAfter); calls < 1 || calls > most {
		t.Errorf("the server was asked %d times, want 1 to %d", calls, most)
	}
	f.direct[0].want("MODULE LOAD "+f.module, replyOK)
	f.ageReplies()
	w := f.dial()
	rig.Await(t, "it is learned", func() bool { return w.do("TOY.GET k") == "$-1\r\n" })
}

func TestServersThatDisagreeOnKeys(t *testing.T) {
	t.Parallel()
	w := withToys(t, nil, "toy", "toy 2").dial()
	w.want("TOY.MSET a b", "-ERR TOY.MSET is not offered by ringside until all cache servers describe it alike; "+
		"it differs on c2\r\n")
	w.want("TOY.SET a b", replyOK)
}

func TestLearnedCommandsInWholeDatabases(t *testing.T) {
	t.Parallel()
	f := withToys(t, map[int]string{0: "c1", 1: "c1", 2: "c2"}, "toy", "")
	for db := range 2 {
		w := f.in(db)
		w.wantAll("TOY.MSET a 1 b 2", replyOK, "TOY.SIZE", ":2\r\n", "TOY.LAST a b", bulk("2"),
			"MULTI", replyOK, "TOY.SET c 3", replyQueued, "TOY.SIZE", replyQueued, "TOY.LAST x a", replyQueued,
			"EXEC", "*3\r\n"+replyOK+":3\r\n"+bulk("1"))
		w.want("TOY.ADMIN k", "-ERR TOY.ADMIN is not offered by ringside: "+whyNotData+"\r\n")
		w.want("TOY.MODE", "-ERR TOY.MODE is not offered by ringside: "+whyNotData+"\r\n")
		w.want("TOY.GET", f.direct[0].do("TOY.GET"))
		w.wantPrefix("COMMAND INFO toy.size", "*1\r\n*10\r\n")
		for i, call := range []string{"TOY.BLOCK a 0", "TOY.IDLE a 0"} {
			f.in(db).send(call)
			blocked := fmt.Sprint("blocked_clients:", 2*db+i+1)
			rig.Await(t, call, func() bool { return strings.Contains(f.direct[0].do("INFO clients"), blocked) })
			for range f.server.workers {
				f.in(db).want("GET a", bulk("1"))
			}
		}
	}
	f.in(0).wantPrefix("TOY.MSET a 1 user:1 x", "-ERR TOY.MSET does not apply to user:1: it is a row")
	f.in(1).want("TOY.MSET a 1 user:1 x", replyOK)

	without := f.in(2)
	without.want("TOY.GET a", f.direct[1].do("TOY.GET a"))
	without.want("COMMAND INFO toy.get", "*1\r\n$-1\r\n")
	f.follow(f.holder.Current().MoveDatabase(2, "c1"))
	without.want("TOY.GET a", missingOn("TOY.GET", "c2"))
	f.handOver()
	rig.Await(t, "it has arrived", func() bool { return without.do("TOY.GET a") == "$-1\r\n" })
}

func TestAMovingDatabaseOffersWhatItsDestinationHasToo(t *testing.T) {
	t.Parallel()
	f := withToys(t, map[int]string{1: "c1"}, "toy", "")
	w := f.in(1)
	w.want("TOY.SET a 1", replyOK)
	f.follow(f.holder.Current().MoveDatabase(1, "c2"))
	w.want("TOY.SET a 2", missingOn("TOY.SET", "c2"))
}

func TestServersThatForbidCommandKeepTheBuiltInTable(t *testing.T) {
	t.Parallel()
	f := withToys(t, map[int]string{1: "c2"}, "toy", "toy")
	f.direct[1].want("ACL SETUSER default -command", replyOK)
	f.dial().want("TOY.GET k", missingOn("TOY.GET", "c2 (which does not allow COMMAND)"))
	f.in(1).wantAll("TOY.GET k", "-ERR unknown command 'TOY.GET', with args beginning with: 'k' \r\n",
		"COMMAND COUNT", fmt.Sprintf(":%d\r\n", len(resp.Commands())), "SET k v", replyOK)
}

func TestLearningFromServersThatAreAway(t *testing.T) {
	t.Parallel()
	f := withToys(t, map[int]string{1: "c2"}, "toy", "toy")
	if err := f.caches[1].Kill(); err != nil {
		t.Fatal(err)
	}
	w := f.dial()
	w.want("TOY.SET "+f.keyOn("c1", 0)+" v", replyOK)
	w.wantPrefix("TOY.SET "+f.keyOn("c2", 0)+" v", "-CACHEDOWN c2")
	w = f.in(1)
	w.wantPrefix("TOY.GET k", "-CACHEDOWN c2")
	w.want("GET", refusalOf(resp.WrongArity("get")))
	w.want("CLIENT CAPA redirect", replyOK)
	w.want("CLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type none",
		"-ERR unknown subcommand 'MAINT_NOTIFICATIONS'. Try CLIENT HELP.\r\n")
}

// A built-in command whose arity has changed goes by the server's description, also after the server was busy.
func TestAChangedArityIsLearned(t *testing.T) {
	t.Parallel()
	zrank := *resp.Lookup([]byte("zrank"))
	zrank.Arity = -3
	var busy atomic.Bool
	busy.Store(true)
	s := fake(t, func(args []string) string {
		switch {
		case args[0] == "COMMAND" && busy.Load():
			return "-BUSY running a script\r\n"
		case args[0] == "COMMAND":
			return string(zrank.AppendInfo([]byte("*1\r\n"), 2))
		case args[0] == "ZRANK":
			return bulk(strings.Join(args, " "))
		}
		return ""
	})
	b := startBefore(t, []topology.Cache{{Name: "c1", Addr: s.addr, Weight: 1, RunID: fakeRunID}}, nil)
	w := b.dial()
	w.wantPrefix("HEXPIRE h 1 FIELDS 1 f", "-CACHEDOWN c1")
	busy.Store(false)
	b.ageReplies()
	const call = "ZRANK z a WITHSCORE"
	rig.Await(t, "it is learned", func() bool { return w.do(call) == bulk(call) })
	w.want("ZRANK z", refusalOf(resp.WrongArity("zrank")))
	w.wantPrefix("ZRANK user:1 a WITHSCORE", "-ERR ZRANK does not apply to user:1")
	if c := b.server.commands.ofCall([][]byte{[]byte("zrank"), nil, nil, nil}); c == nil || c.info.Arity != -3 {
		t.Errorf("a queued call is taken for %+v", c)
	}
}

func TestAnArityThatOnlySomeServersHave(t *testing.T) {
	t.Parallel()
	var caches []topology.Cache
	for i, arity := range []int{-3, 3} {
		zrank := *resp.Lookup([]byte("zrank"))
		zrank.Arity = arity
		s := fake(t, func(args []string) string {
			if args[0] == "COMMAND" {
				return string(zrank.AppendInfo([]byte("*1\r\n"), 2))
			}
			return ""
		})
		caches = append(caches, topology.Cache{Name: fmt.Sprint("c", i+1), Addr: s.addr, Weight: 1, RunID: fakeRunID})
	}
	w := startBefore(t, caches, nil).dial()
	w.want("ZRANK z a WITHSCORE", missingOn("ZRANK with this number of arguments", "c2"))
	w.want("ZRANK z a", replyOK)
	w.wantPrefix("COMMAND INFO zrank", "*1\r\n*10\r\n"+bulk("zrank")+":3\r\n")
}

func TestReachOfLearnedCommands(t *testing.T) {
	const module, write, read = resp.FlagModule, resp.FlagWrite, resp.FlagReadonly
	for _, test := range []struct {
		name       string
		flags      resp.Flags
		categories resp.Categories
		class      resp.Class
		want       reach
	}{
		{"hexpire", write, 0, resp.ClassSingle, reachByKeys},
		{"object|new", 0, 0, resp.ClassSingle, reachByKeys},
		{"x.callback", module | resp.FlagMovablekeys, 0, resp.ClassMulti, reachWhole},
		{"ft.search", module | read, 0, resp.ClassOther, reachWhole},
		{"ft.dropindex", module | write, resp.CategoryDangerous, resp.ClassOther, reachWhole},
		{"ft.config", module | read, resp.CategoryAdmin, resp.ClassOther, reachNowhere},
		{"trimslots", write, resp.CategoryDangerous, resp.ClassOther, reachNowhere},
		{"waitaof", resp.FlagBlocking, resp.CategoryConnection, resp.ClassOther, reachNowhere},
		{"x.listen", resp.FlagPubsub, 0, resp.ClassSingle, reachNowhere},
		{"x.watch", 0, resp.CategoryTransaction, resp.ClassSingle, reachNowhere},
		{"function|new", write, 0, resp.ClassOther, reachNowhere},
		{"hotkeys|start", resp.FlagAdmin, 0, resp.ClassOther, reachNowhere},
		{"hotkeys|help", 0, 0, resp.ClassOther, reachAnyServer},
	} {
		info := resp.CommandInfo{Name: test.name, Flags: test.flags, Categories: test.categories, Class: test.class}
		if got := reachOf(&info); got != test.want {
			t.Errorf("%s: %d, want %d", test.name, got, test.want)
		}
	}
}
