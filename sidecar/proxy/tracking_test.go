package proxy

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"ringside/internal/rig"
)

const flushPush = ">2\r\n$10\r\ninvalidate\r\n_\r\n"

// invalidation is the push about keys.
func invalidation(keys ...string) string { return string(appendNotice(nil, 3, notice{keys: keys})) }

// tracked returns a client of RESP3 that has turned tracking on with these options.
func (b *bench) tracked(options string) *wire {
	b.t.Helper()
	w := b.dial()
	w.do("HELLO 3")
	w.want("CLIENT TRACKING ON "+options, replyOK)
	return w
}

// pushes returns what comes before the reply to a PING, which follows the invalidations of all acknowledged writes.
func (w *wire) pushes() []string {
	w.t.Helper()
	var all []string
	for frame := w.do("PING"); frame != "+PONG\r\n"; frame = w.reply() {
		all = append(all, frame)
	}
	return all
}

// wantPushes fails unless exactly these pushes have come, in any order.
func (w *wire) wantPushes(want ...string) {
	w.t.Helper()
	if got := w.pushes(); !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
		w.t.Errorf("pushes %q, want %q", got, want)
	}
}

// wantNext fails unless these frames come next.
func (w *wire) wantNext(want ...string) {
	w.t.Helper()
	for _, frame := range want {
		if got := w.reply(); got != frame {
			w.t.Fatalf("got %q, want %q", got, frame)
		}
	}
}

// TestTrackingAnswersAsRedis plays one script against a real server and against the proxy. Each line is the name of a
// connection and its command, or "<" to read one more frame there. $R stands for the id of connection r.
func TestTrackingAnswersAsRedis(t *testing.T) {
	t.Parallel()
	scripts := map[string]string{
		"errors": `a CLIENT TRACKING x; a CLIENT TRACKING x REDIRECT 99999; a CLIENT TRACKING ON REDIRECT x
			a CLIENT TRACKING ON REDIRECT 0; a CLIENT TRACKING ON REDIRECT; a CLIENT TRACKING ON REDIRECT $R REDIRECT $R
			a CLIENT TRACKING ON PREFIX a; a CLIENT TRACKING ON BCAST OPTIN; a CLIENT CACHING YES; a CLIENT TRACKINGINFO
			a CLIENT GETREDIR; a CLIENT TRACKING ON OPTIN NOLOOP; a CLIENT TRACKING ON OPTOUT; a CLIENT TRACKING ON BCAST
			a CLIENT CACHING NO; a CLIENT CACHING x; a CLIENT CACHING YES; a CLIENT TRACKINGINFO; a CLIENT GETREDIR
			a GET k; a CLIENT TRACKINGINFO; a CLIENT TRACKING OFF PREFIX a; a CLIENT TRACKING ON BCAST PREFIX a PREFIX ab
			a CLIENT TRACKING ON BCAST PREFIX b PREFIX ab; a CLIENT TRACKING ON BCAST PREFIX a; a CLIENT TRACKINGINFO
			a CLIENT TRACKING OFF; a CLIENT TRACKING ON OPTOUT REDIRECT $R; a CLIENT CACHING YES; a CLIENT CACHING NO
			a CLIENT TRACKINGINFO; a CLIENT GETREDIR; a RESET; a CLIENT TRACKINGINFO
			a CONFIG SET tracking-table-max-keys x; a CONFIG SET tracking-table-max-keys -1; a CONFIG GET tracking-table-*`,
		"default": `a CLIENT TRACKING ON; b SET k 1; a GET k; b SET k 2; a <; b SET k 3; a PING
			a MGET m1 m2 m3 m4; b SET m3 1; a <; b SET m1 1; a <; a HGET h f; a HSET h f 1; a <
			a MULTI; a GET {t}1; a SET {t}2 1; a EXEC; b SET {t}2 2; b SET {t}1 2; a <
			a EVAL 'return redis.call("get", KEYS[1])' 1 s; b SET s 1; a <
			b SET e 1; a GET e; b PEXPIRE e 1; a <; a GET k; b FLUSHDB; a <null
			a GET k; a CLIENT TRACKING OFF; b SET k 4; a PING`,
		"optin": `a CLIENT TRACKING ON OPTIN; a GET k; b SET k 1; a PING; a CLIENT CACHING YES; a GET k; a GET l; b SET l 1
			b SET k 2; a <; a CLIENT CACHING YES; a MULTI; a PTTL k; a GET k; a EXEC; a GET l; b SET l 2; b SET k 3; a <
			a CLIENT CACHING YES; a MULTI; a PTTL m1; a PTTL m2; a PTTL k; a MGET m1 m2 k; a EXEC; b SET m2 1; a <; a PING`,
		"optout": `a CLIENT TRACKING ON OPTOUT; a CLIENT CACHING NO; a GET k; a GET l; b SET k 1; b SET l 1; a <
			a CLIENT CACHING NO; a GET; a GET k; b SET k 2; a <; a PING`,
		"bcast": `a CLIENT TRACKING ON BCAST PREFIX a: PREFIX b:; b SET c:1 1; b SET a:1 1; a <
			b MSET a:{t} 1 b:{t} 1; a <; a <
			a CLIENT TRACKING ON BCAST PREFIX c:; b SET c:1 1; a <; a CLIENT TRACKING OFF; a CLIENT TRACKING ON BCAST
			a SET own 1; a <; a PING`,
		"noloop": `a CLIENT TRACKING ON NOLOOP; a MGET k l n s; a SET k 1; a PING; a SETNX n 1; a PING
			a EVAL 'return redis.call("set", KEYS[1], 1)' 1 s; a PING; b SET l 1; a <
			a GET l; a SETNX l 2; b SET l 3; a <; a CLIENT TRACKING OFF
			a CLIENT TRACKING ON BCAST NOLOOP; a SET k 2; a PING; a GET k; b SET k 3; a <; a PING`,
		"redirect": `r HELLO 2; r SUBSCRIBE __redis__:invalidate; a HELLO 2; a CLIENT TRACKING ON REDIRECT $R
			a GET k; b SET k 1; r <; a HELLO 3; a GET k; b SET k 2; r <; r UNSUBSCRIBE; r HELLO 3; a GET k; b SET k 3; r <
			a GET k; r QUIT; r <end; b SET k 4; a <; a CLIENT TRACKINGINFO`,
		"blocked": `a CLIENT TRACKING ON; a GET k; a >BLPOP q 0; b SET k 1; a <; b RPUSH q 1; a <; a PING`,
		"silent":  `a CLIENT TRACKING ON; a GET k; a >CLIENT REPLY OFF; b SET k 1; a <; a CLIENT REPLY ON`,
	}
	for _, db := range []int{0, 1} {
		t.Run(fmt.Sprint("database ", db), func(t *testing.T) {
			t.Parallel()
			real, b := rig.Redis(t), withDatabases(t, map[int]string{1: "c1"})
			for name, script := range scripts {
				for _, server := range b.direct {
					server.want("FLUSHALL", replyOK) // which also forgets the keys that the last script has left tracked
				}
				want, got := playTracking(t, real.Addr(), db, script), playTracking(t, b.addr, db, script)
				for i := range want {
					if got[i] != want[i] {
						t.Fatalf("%s: the proxy gives\n%s\nand Redis\n%s", name, got[i], want[i])
					}
				}
			}
		})
	}
}

func playTracking(t *testing.T, addr string, db int, script string) (transcript []string) {
	t.Helper()
	conns := map[string]*wire{}
	for _, name := range []string{"a", "r", "b"} { // a and r are on different loops
		conns[name] = dial(t, addr)
		conns[name].do("HELLO 3")
		conns[name].want(fmt.Sprint("SELECT ", db), replyOK)
		defer conns[name].conn.Close()
	}
	conns["b"].want("FLUSHDB", replyOK)
	id := strings.Trim(conns["r"].do("CLIENT ID"), ":\r\n")
	for _, line := range strings.FieldsFunc(script, func(r rune) bool { return r == ';' || r == '\n' }) {
		name, command, _ := strings.Cut(strings.TrimSpace(line), " ")
		w, got := conns[name], ""
		switch {
		case command == "<":
			got = w.reply()
		case command == "<null": // the flush of a spread database names its keys too
			for got != flushPush {
				got = w.reply()
			}
			w.pushes()
		case command == "<end":
			w.closed()
		case command[0] == '>':
			w.send(command[1:])
		case strings.HasPrefix(command, "HELLO"):
			w.do(command)
		default:
			got = w.do(strings.ReplaceAll(command, "$R", id))
		}
		if strings.Contains(got, "redir") || command == "CLIENT GETREDIR" {
			got = strings.ReplaceAll(got, ":"+id+"\r\n", ":$R\r\n")
		}
		transcript = append(transcript, fmt.Sprintf("%s: %q", line, got))
	}
	return transcript
}
