package proxy

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"ringside/internal/rig"
)

func TestInfoDoesNotHideADeadServer(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*Config){"auto": automatic, "error": nil} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := inMotion(t, 2, change).place(map[int]string{0: "c1", 1: "c1", 2: "c2"})
			rig.Must(t, m.caches[0].Kill())
			for db := range 2 {
				monitor := m.in(db)
				monitor.send("INFO ALL", "INFO")
				if got := monitor.rest(); !strings.HasPrefix(got, "-CACHEDOWN c1 ") || strings.Count(got, "\n") != 1 {
					t.Errorf("a monitor of database %d got %q", db, got)
				}
			}
			wantFields(t, infoOf(m.in(2), "all"), map[string]string{"connected_slaves": "0"})
			wantFields(t, infoOf(m.in(1), "ringside"), map[string]string{"cache_servers_answered": "1"})
			// A library's check must pass where it can read rows.
			wantFields(t, infoOf(m.dial(), ""), map[string]string{"role": "master", "connected_slaves": leftOut})
			library := m.in(1)
			if change == nil {
				wantFields(t, infoOf(library, ""), map[string]string{"loading": "0"})
				return
			}
			library.send("INFO")
			library.closed()
		})
	}
}

func TestAWholeDatabaseShowsItsServersReplication(t *testing.T) {
	t.Parallel()
	m := withDatabases(t, map[int]string{1: "c1", 2: "c2"})
	replica := m.replicate(0)
	m.listening("SUBSCRIBE a b")
	got := infoOf(m.in(1), "")
	wantFields(t, got, map[string]string{
		"connected_slaves": "1", "master_replid": infoOf(m.direct[0], "")["master_replid"], "sync_full": "1",
		"pubsub_channels": "2",
	})
	if !strings.Contains(got["slave0"], ",port="+strconv.Itoa(replica.Port())+",") || got["mem_fragmentation_ratio"] == "" {
		t.Errorf("INFO: %v", got)
	}
	wantFields(t, infoOf(m.in(2), "replication"), map[string]string{"connected_slaves": "0", "slave0": leftOut})
}

func TestClientListHasTheLastCommand(t *testing.T) {
	t.Parallel()
	b := start(t, 1, nil)
	asker, reader := b.dial(), b.dial()
	reader.want("GET k", "$-1\r\n")
	for command, w := range map[string]*wire{"NULL": b.dial(), "get": reader, "subscribe": b.listening("SUBSCRIBE c")} {
		rig.Await(t, "CLIENT LIST shows "+command, func() bool {
			for line := range strings.Lines(textOf(t, asker.do("CLIENT LIST"))) {
				if strings.Contains(line, " addr="+w.conn.LocalAddr().String()+" ") {
					return strings.Contains(line, " cmd="+command+" ")
				}
			}
			return false
		})
	}
}

func TestSlowlogShowsPlainKeysOnlyIfTheLogDoes(t *testing.T) {
	t.Parallel()
	m := inMotion(t, 2, func(c *Config) { c.SlowFrom = time.Nanosecond }).place(map[int]string{1: "c1"})
	long := strings.Repeat("k", maxSlowKey)
	spread, whole := m.dial(), m.in(1)
	latest := func() (words []string) {
		for _, entry := range decoded(t, m.dial().do("SLOWLOG GET -1")).Elems {
			for _, word := range entry.Elems[3].Elems {
				words = append(words, word.Text)
			}
			if words[0] != "SLOWLOG GET" {
				return words
			}
			words = nil
		}
		return nil
	}
	for _, how := range []SlowLines{ShownKeys, MaskedKeys, ShownKeys} {
		rig.Must(t, m.reload(func(c *Config) { c.SlowLines = how }))
		onLoops(m.server, func(*worker) bool { return true }) // a slow loop has obeyed too
		for command, shown := range map[string]string{
			"SET k secret": "SET k", "MGET a b c": "MGET a", "EVAL 'return 1' 1 k": "EVAL k", "GET " + long + "x": "GET " + long,
		} {
			if how != ShownKeys {
				shown, _, _ = strings.Cut(shown, " ")
			}
			for _, w := range []*wire{spread, whole} {
				if reply := w.do(command); reply[0] == '-' {
					t.Fatalf("%s: %q", command, reply)
				}
				if got := strings.Join(latest(), " "); got != shown {
					t.Errorf("SLOWLOG has %q for %s, want %q", got, command, shown)
				}
			}
		}
	}
}
