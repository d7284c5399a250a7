package proxy

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"ringside/internal/rig"
	"ringside/resp"
)

// TestRandomCommandsAnswerAsOneRedis sends the same random commands of every data type to the proxy, before several
// servers, and to one redis-server, and compares each reply. RINGSIDE_REDIS_SERVER chooses the server's version.
func TestRandomCommandsAnswerAsOneRedis(t *testing.T) {
	t.Parallel()
	for _, database := range []struct {
		name   string
		number int
		whole  bool
		seeds  []uint64
	}{
		{"spread", 0, false, []uint64{1, 2, 3}},
		{"whole 0", 0, true, []uint64{1, 2}},
		{"whole 5", 5, true, []uint64{1, 2}},
	} {
		t.Run(database.name, func(t *testing.T) {
			t.Parallel()
			var b *bench
			if database.whole {
				b = withDatabases(t, map[int]string{database.number: "c2"}).bench
			} else {
				b = start(t, 3, nil)
			}
			direct := rig.Redis(t)
			for _, s := range append(b.caches, direct) {
				dial(t, s.Addr()).want("CONFIG SET hz 500", "+OK\r\n") // a blocking command times out at the next tick
			}
			connect := func(t *testing.T, proto int) (ours, theirs *wire) {
				ours, theirs = dial(t, b.addr), dial(t, direct.Addr())
				for _, w := range []*wire{ours, theirs} {
					w.do(fmt.Sprintf("HELLO %d", proto))
					w.want(fmt.Sprintf("SELECT %d", database.number), "+OK\r\n")
					w.want("FLUSHDB", "+OK\r\n")
				}
				return ours, theirs
			}
			for _, proto := range []int{2, 3} {
				for _, seed := range database.seeds {
					t.Run(fmt.Sprintf("RESP%d seed %d", proto, seed), func(t *testing.T) {
						if seed > 1 || database.whole && (proto == 3) != (database.number == 0) {
							rig.Soak(t)
						}
						rng := rand.New(rand.NewPCG(seed, uint64(proto+database.number)))
						g := &generator{rng: rng, space: fmt.Sprintf("%d.%d", proto, seed), whole: database.whole}
						ours, theirs := connect(t, proto)
						compareRandomCommands(t, g, proto, ours, theirs)
					})
				}
			}
			t.Run("DUMP and RESTORE", func(t *testing.T) {
				ours, theirs := connect(t, 2)
				compareDumps(t, ours, theirs)
			})
		})
	}
}

func compareRandomCommands(t *testing.T, g *generator, proto int, ours, theirs *wire) {
	const batches, batch = 40, 100
	tried := map[string]bool{}
	failed := 0
	for range batches {
		var sent [][]string
		for len(sent) < batch {
			sent = append(sent, g.commands()...)
		}
		ours.write(pipelined(sent))
		var queued [][]string
		written := 0
		for i, c := range sent {
			if i == written {
				// Valkey 9.1 can stall on input that arrives behind a blocked command. The proxy never sends any.
				written = len(sent)
				if n := slices.IndexFunc(sent[i:], mayBlock); n >= 0 {
					written = i + n + 1
				}
				theirs.write(pipelined(sent[i:written]))
			}
			tried[strings.ToUpper(c[0])] = true
			got, want := ours.reply(), theirs.reply()
			checkProtocol(t, c[0], got, proto)
			if !alike(c, got, want) && (c[0] != "EXEC" || !allAlike(queued, got, want)) {
				t.Errorf("%.300q after %.100q:\nringside %.300q\nRedis    %.300q", c, queued, got, want)
				if failed++; failed > 10 {
					t.FailNow()
				}
			}
			if want == "+QUEUED\r\n" {
				queued = append(queued, c)
			} else if c[0] == "EXEC" || c[0] == "DISCARD" {
				queued = nil
			}
		}
	}
	if len(tried) < 150 {
		t.Errorf("only %d different commands were tried", len(tried))
	}
}

func pipelined(commands [][]string) string {
	var out []byte
	for _, c := range commands {
		out = resp.AppendCommandString(out, c...)
	}
	return string(out)
}

func mayBlock(command []string) bool {
	info := resp.Lookup([]byte(command[0]))
	return info != nil && info.Flags.Has(resp.FlagBlocking)
}

// allAlike is alike for the replies to EXEC.
func allAlike(commands [][]string, got, want string) bool {
	g, ok1 := resp.ElementsOf([]byte(got))
	w, ok2 := resp.ElementsOf([]byte(want))
	if !ok1 || !ok2 || g.Len() != len(commands) || w.Len() != len(commands) {
		return false
	}
	for _, c := range commands {
		ours, _ := g.Next()
		theirs, _ := w.Next()
		if !alike(c, string(ours), string(theirs)) {
			return false
		}
	}
	return true
}

// alike compares two replies byte for byte, except where two servers differ too: those without a fixed order as sets,
// times with a little tolerance.
func alike(command []string, got, want string) bool {
	if got == want {
		return true
	}
	g, _, err1 := resp.Decode([]byte(got))
	w, _, err2 := resp.Decode([]byte(want))
	if err1 != nil || err2 != nil || g.Kind != w.Kind {
		return false
	}
	switch strings.ToUpper(command[0]) {
	case "TTL", "EXPIRETIME":
		return g.Int > 0 && w.Int > 0 && max(g.Int-w.Int, w.Int-g.Int) <= 3
	case "PTTL", "PEXPIRETIME":
		return g.Int > 0 && w.Int > 0 && max(g.Int-w.Int, w.Int-g.Int) <= 3000
	case "SMEMBERS", "SINTER", "SUNION", "SDIFF", "SSCAN", "HSCAN", "ZSCAN", "HGETALL", "HKEYS", "HVALS", "SORT", "SORT_RO",
		"KEYS", "SCAN":
		return slices.Equal(leaves(g), leaves(w))
	}
	return false
}

// leaves returns the texts in a reply, sorted.
func leaves(v resp.Value) []string { return slices.Sorted(slices.Values(appendLeaves(nil, v))) }

func appendLeaves(dst []string, v resp.Value) []string {
	if len(v.Elems) == 0 {
		return append(dst, fmt.Sprint(v.Text, v.Int, v.Float, v.Null))
	}
	for _, e := range v.Elems {
		dst = appendLeaves(dst, e)
	}
	return dst
}

// compareDumps is about commands whose arguments or cost do not suit chance.
func compareDumps(t *testing.T, ours, theirs *wire) {
	commands := []string{
		"SET {d}s 'some text'", "RPUSH {d}l a b 3", "ZADD {d}z 1 a 2.5 b", "HSET {d}h f v g w", "SADD {d}i 1 2 3", "SET {d}n 77",
		"LCS {d}s {d}n", "LCS {d}s {d}s LEN", "LCS {d}s {d}s IDX", // not among the random ones: quadratic in long values
	}
	for _, c := range commands {
		if got, want := ours.do(c), theirs.do(c); got != want {
			t.Errorf("%s: %q, want %q", c, got, want)
		}
	}
	for _, k := range []string{"s", "l", "z", "h", "i", "n", "none"} {
		got, want := ours.do("DUMP {d}"+k), theirs.do("DUMP {d}"+k)
		if got != want {
			t.Errorf("DUMP %s: %q, want %q", k, got, want)
		}
		v, _, _ := resp.Decode([]byte(want))
		for _, c := range [][]string{
			{"RESTORE", "copy:" + k, "0", v.Text}, {"RESTORE", "copy:" + k, "0", v.Text}, {"RESTORE", "copy:" + k, "0", v.Text, "REPLACE"},
			{"RESTORE", "copy:" + k, "0", v.Text + "x", "REPLACE"}, {"TYPE", "copy:" + k}, {"OBJECT", "ENCODING", "copy:" + k}, {"DUMP", "copy:" + k},
		} {
			out := string(resp.AppendCommandString(nil, c...))
			ours.write(out)
			theirs.write(out)
			if got, want := ours.reply(), theirs.reply(); !alike(c, got, want) {
				t.Errorf("%q: %q, want %q", c, got, want)
			}
		}
	}
}
