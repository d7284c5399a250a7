package sql

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/rig"
)

const (
	// bufferedAtMost is well above what a sidecar and the kernel's socket buffers hold for one client.
	bufferedAtMost = 64 << 20
	// stalledAfter is the time without progress after which a transfer counts as stopped. A busy machine can only make
	// a test stop early, and so pass.
	stalledAfter = 300 * time.Millisecond

	blockedSQL = "select pg_advisory_xact_lock(78)"
)

// lockOutBlockedSQL makes blockedSQL wait until the test ends.
func lockOutBlockedSQL(c *cluster) { connect(c, c.direct(0, "app")).exec("begin; " + blockedSQL) }

// Guards P6: a sidecar stops reading from a client whose messages it cannot pass on or answer.
func TestInputIsBounded(t *testing.T) {
	large := strings.Repeat("x", 60_000)
	for _, test := range []struct {
		name            string
		first, repeated []pgproto3.FrontendMessage
	}{
		{
			name:     "the client's query waits",
			first:    []pgproto3.FrontendMessage{msgQuery(blockedSQL)},
			repeated: []pgproto3.FrontendMessage{msgCopyData(large)},
		},
		{
			name:     "the shard does not read",
			first:    append(msgsOnce(blockedSQL), msgParse("", "select length($1)")),
			repeated: []pgproto3.FrontendMessage{msgBind("", "", large), msgExecute("", 0)},
		},
		{
			name:     "the client does not read its errors",
			repeated: []pgproto3.FrontendMessage{msgDescribe('S', large), msgSync},
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			c := twoShards(t)
			lockOutBlockedSQL(c)
			w := dial(t, c.endpoint())
			w.send(test.first...)
			var chunk []byte
			for _, m := range test.repeated {
				chunk = append(chunk, encodeAll(m)...)
			}
			for sent := 0; sent < bufferedAtMost; sent += len(chunk) {
				rig.Must(t, w.Conn.SetWriteDeadline(time.Now().Add(stalledAfter)))
				_, err := w.Conn.Write(chunk)
				if errors.Is(err, os.ErrDeadlineExceeded) {
					return
				}
				rig.Must(t, err)
			}
			t.Errorf("the sidecar has read %d bytes", bufferedAtMost)
		})
	}
}

// Guards P6: a message above postgres.max_message is refused before its body arrives.
func TestAMessageIsBounded(t *testing.T) {
	w := dial(t, twoShards(t).endpoint())
	_, err := w.Conn.Write([]byte("B\x7f\xff\xff\xff"))
	rig.Must(t, err)
	w.wantRefusal(w.until("Fatal"), "Fatal(54000)", "max_message")
}

// Guards P6: a sidecar stops reading from a shard while the client does not read the rows.
func TestOutputIsBounded(t *testing.T) {
	c := twoShards(t)
	sent := func() float64 { return c.First().Metric("ringside_sql_sent_bytes_total") }
	before, w := sent(), dial(t, c.endpoint())
	w.send(msgQuery("select repeat('x', 60000), generate_series(1, 4000)"))
	w.until("Row")
	for last, now := before, sent(); now > last; last, now = now, sent() {
		if now-before > bufferedAtMost {
			t.Fatalf("the sidecar has taken %.0f bytes for a client that does not read", now-before)
		}
		time.Sleep(stalledAfter)
	}
}

// Guards P6: a sidecar passes on only a part of a long pipeline until the shard has answered.
func TestOwedRepliesAreBounded(t *testing.T) {
	const statements = 6000
	c := twoShards(t)
	lockOutBlockedSQL(c)
	s, w := c.First(), dial(t, c.endpoint())
	w.ask(msgParse("one", "select 1"), msgSync)
	queries, received := s.Metric("ringside_sql_queries_total"), s.Metric("ringside_sql_received_bytes_total")
	w.send(msgsOnce(blockedSQL)...)
	pipeline := strings.Repeat(string(encodeAll(msgBind("", "one"), msgExecute("", 0))), statements)
	_, err := w.Conn.Write([]byte(pipeline))
	rig.Must(t, err)
	rig.Await(t, "the sidecar has read the pipeline", func() bool {
		return s.Metric("ringside_sql_received_bytes_total") >= received+float64(len(pipeline))
	})
	if passed := s.Metric("ringside_sql_queries_total") - queries; passed > statements/2 {
		t.Errorf("the shard owes the answers to %v statements", passed)
	}
}
