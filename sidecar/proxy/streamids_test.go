package proxy

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"ringside/internal/rig"
	"ringside/sidecar/topology"
)

func TestFromNowAt(t *testing.T) {
	for line, want := range map[string][]int{
		"XREAD BLOCK 0 STREAMS s $":               {5},
		"XREAD COUNT 1 block 0 streams a b 1 $":   {9},
		"XREAD BLOCK 0 STREAMS $ streams 0-0 0-0": nil,
		"XREAD BLOCK 0 STREAMS":                   nil,
	} {
		var args [][]byte
		for word := range strings.FieldsSeq(line) {
			args = append(args, []byte(word))
		}
		if got, _ := fromNowAt(args); !slices.Equal(got, want) {
			t.Errorf("%s: %v, want %v", line, got, want)
		}
	}
}

func streamEntry(proto int, stream, id string) string {
	header := "*1\r\n*2\r\n"
	if proto == 3 {
		header = "%1\r\n"
	}
	return header + bulk(stream) + "*1\r\n*2\r\n" + bulk(id) + "*2\r\n" + bulk("f") + bulk("v")
}

// An entry that is added while a reader's own connection is still being opened is not missed.
func TestXREADFromNowMissesNothingOnAFreshConnection(t *testing.T) {
	t.Parallel()
	b := start(t, 1, func(c *Config) { c.Loops = 1 })
	writer := b.dial()
	for i := 1; i <= 50; i++ {
		proto, reader := 2+i%2, b.dial()
		reader.do(fmt.Sprint("HELLO ", proto))
		writer.do(fmt.Sprint("HELLO ", proto))
		writer.want("EXISTS none", ":0\r\n")
		reader.send("XREAD BLOCK 0 STREAMS s $")
		rig.Await(t, "the proxy has the command", func() bool { return onLoops(b.server, anyBlocked)[0] })
		id := fmt.Sprint(i, "-0")
		writer.want("XADD s "+id+" f v", bulk(id))
		if got, want := reader.reply(), streamEntry(proto, "s", id); got != want {
			t.Fatalf("%q, want %q", got, want)
		}
	}
	writer.want("SET text v", replyOK)
	writer.wantPrefix("XREAD BLOCK 0 STREAMS text $", "-WRONGTYPE")
}

func anyBlocked(w *worker) bool {
	for _, cl := range w.roster.clients {
		if cl.isBlocked() {
			return true
		}
	}
	return false
}

// An entry that reaches the new server before the reader does is not missed either.
func TestXREADFromNowGoesOnAfterAMove(t *testing.T) {
	t.Parallel()
	m := withDatabases(t, map[int]string{1: "c1"})
	from, to := m.directIn("c1", 1), m.directIn("c2", 1)
	from.want("XADD s 1-0 f v", bulk("1-0"))
	reader := m.in(1)
	reader.send("XREAD BLOCK 0 STREAMS s $")
	rig.Await(t, "it waits", func() bool { return strings.Contains(from.do("INFO clients"), "blocked_clients:1") })
	m.follow(m.holder.Current().MoveDatabase(1, "c2"))
	m.step(topology.Held)
	m.rollCall(topology.Handed)
	to.wantAll("XADD s 1-0 f v", bulk("1-0"), "XADD s 2-0 f v", bulk("2-0"))
	m.step(topology.Handed)
	if got, want := reader.reply(), streamEntry(2, "s", "2-0"); got != want {
		t.Errorf("%q, want %q", got, want)
	}
}
