package proxy

import (
	"bytes"
	"slices"
	"strings"
	"sync"
	"testing"

	"ringside/internal/rig"
	"ringside/resp"
)

// Guards MSETEX on the Redis that the tests are given. Before Redis 8.4 and Valkey 9.1 it is an unknown command.
func TestMSETEXSetsAllKeysOrNone(t *testing.T) {
	t.Parallel()
	m := inMotion(t, 2, splitting)
	w := m.dial()
	for _, commands := range []string{"MSETEX 2 A 1 B 2 EX 1000", "DEL A B; MULTI; MSETEX 2 A 1 B 2 EX 1000; EXEC"} {
		commands = m.onTwo(commands)
		direct := m.directIn("c1", 1)
		for _, command := range []string{commands, m.onTwo("MGET A B"), m.onTwo("PERSIST A"), m.onTwo("PERSIST B")} {
			if got, want := lastReply(w, command), lastReply(direct, command); got != want {
				t.Errorf("%s: %q, want %q", command, got, want)
			}
		}
	}
}

// msetexServer is a server that has MSETEX, and keeps its calls.
type msetexServer struct {
	*fakeServer
	mu    sync.Mutex
	calls []string
}

func withMSETEX(t *testing.T, reply string) *msetexServer {
	info := *resp.Lookup([]byte("lmpop")) // its keys are counted too
	info.Name = "msetex"
	info.KeySpecs = []resp.KeySpec{{Begin: resp.BeginIndex, Index: 1, Find: resp.FindKeyNum, First: 1, Step: 2}}
	s := &msetexServer{}
	s.fakeServer = fake(t, func(args []string) string {
		switch args[0] {
		case "COMMAND":
			return string(info.AppendInfo([]byte("*1\r\n"), 2))
		case "MSETEX":
			s.mu.Lock()
			defer s.mu.Unlock()
			s.calls = append(s.calls, strings.Join(args, " "))
			return reply
		}
		return ""
	})
	return s
}

func (s *msetexServer) called() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return strings.Join(s.calls, "; ")
}

// Guards P7: MSETEX says 1 only if every server has set its keys.
func TestMSETEXIsSplitByServer(t *testing.T) {
	t.Parallel()
	for second, want := range map[string]string{
		allSet: allSet, "-OOM full\r\n": "-OOM full\r\n", ":0\r\n": "-ERR " + errStrangeReply.Error() + "\r\n",
	} {
		c1, c2 := withMSETEX(t, allSet), withMSETEX(t, second)
		b := before(t, nil, c1.addr, c2.addr)
		w := b.dial()
		w.want(b.onTwo("MSETEX 2 A 1 B 2 NX"), replyCrossSlot)
		w.want(b.onTwo("MSETEX 3 A 1 B 2 A 3 EX 60"), want)
		got := c1.called() + "; " + c2.called()
		if want := b.onTwo("MSETEX 2 A 1 A 3 EX 60; MSETEX 1 B 2 EX 60"); got != want {
			t.Errorf("the servers got %s, want %s", got, want)
		}
	}
}

func TestMSETEXNeedsAllServersToHaveIt(t *testing.T) {
	t.Parallel()
	c1 := withMSETEX(t, allSet)
	older := fake(t, func(args []string) string {
		if args[0] == "COMMAND" {
			return string(resp.Lookup([]byte("get")).AppendInfo([]byte("*1\r\n"), 2))
		}
		return ""
	})
	b := before(t, nil, c1.addr, older.addr)
	b.dial().want(b.onTwo("MSETEX 2 A 1 B 2 EX 60"), missingOn("MSETEX", "c2"))
	if got := c1.called(); got != "" {
		t.Errorf("c1 got %s", got)
	}
}

func TestWhichCallsOfMSETEXAreDivided(t *testing.T) {
	for call, want := range map[string]string{
		"2 a 1 b 2": "1 b 2", "2 a 1 b 2 px 5": "1 b 2 px 5", "2 a 1 b 2 KEEPTTL": "1 b 2 KEEPTTL",
		"2 nx xx b 2 EXAT 5": "1 b 2 EXAT 5",
		"2 a 1 b 2 NX":       "", "2 a 1 b 2 EX 5 XX": "", "2 a 1 b 2 nx EX 5": "", "2 a 1 b 2 KEEPTTL NX": "",
		"2 a 1 b 2 EX": "", "3 a 1 b 2": "", "0 a 1": "", "-1 a 1": "", "+2 a 1 b 2": "", "02 a 1 b 2": "", "x a 1": "",
		"9223372036854775807 a 1": "",
	} {
		cmd, _, err := new(resp.Parser).Next([]byte("MSETEX " + call + "\r\n"))
		rig.Must(t, err)
		got := ""
		if run, ok := countedPairs(cmd.Args); ok {
			got = string(bytes.Join(run.partArgs(slices.Clone(cmd.Args[4:6]), cmd.Args), []byte(" ")))
		}
		if got != want {
			t.Errorf("MSETEX %s: the part of b is %q, want %q", call, got, want)
		}
	}
}
