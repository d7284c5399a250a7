package listen

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/rig"
	"ringside/internal/sql/syntax"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/pgwire/internal/scripted"
)

// fixture is an event loop with the home shard s1. It implements Pool.
type fixture struct {
	*scripted.Loop
	t        *testing.T
	relays   *Relays
	acquired []*scripted.Session
}

func newFixture(t *testing.T, notifying ...string) *fixture {
	f := &fixture{Loop: scripted.NewLoop(t), t: t}
	f.relays = New(Deps{
		Runner: f.Runner, Pool: f, QueryWait: rig.Limit, Notifying: func() ([]string, bool) { return notifying, true },
	})
	return f
}

func succeed(string, [][]byte) scripted.Reply { return scripted.Reply{} }

const foreignPID = 1000

func (f *fixture) HasProcess(_ string, pid uint32) bool { return pid != foreignPID }

func (f *fixture) Acquire(shard, _ string, receive func(wire.Message), done func(*backend.Backend, error)) func() {
	f.Runner.Submit(func() {
		s := f.Open(shard, succeed)
		s.OnReceive = receive
		f.acquired = append(f.acquired, s)
		done(s.Backend, nil)
	})
	return func() {}
}

// client implements Client, and Session for its session on the home shard.
type client struct {
	Listener
	session      *scripted.Session
	heard        []string
	senders      []uint32
	disconnected bool
}

func (c *client) Conn() *backend.Backend              { return c.session.Backend }
func (c *client) SetQuiet(bool)                       {}
func (c *client) ReadLastValues() bool                { return false }
func (c *client) GiveAway(receive func(wire.Message)) { c.session.OnReceive = receive }
func (c *client) Encoding() string                    { return "UTF8" }

func (c *client) Disconnect(*pgconn.PgError) {
	c.disconnected = true
	c.task.Gone = true
}

func (c *client) Notify(_ *backend.Backend, m wire.Message) {
	pid, _, payload := decodeNotification(m)
	c.heard = append(c.heard, string(payload))
	c.senders = append(c.senders, pid)
}

// listen returns a client that has run LISTEN jobs in a session with a script.
func (f *fixture) listen(script scripted.Script) *client {
	c := &client{}
	f.Do(func() {
		c.Listener = f.relays.Listener(Login{ID: 77, User: "app"}, c, f.Task())
		c.session = f.Open("s1", script)
		c.session.OnReceive = func(m wire.Message) { c.Receive(c.session.Backend, m) }
		c.Learn(c.session.Backend, []string{"jobs"}, false)
	})
	return c
}

func (f *fixture) handOver(c *client, want Outcome) {
	f.t.Helper()
	var got Outcome
	f.Do(func() { got = c.HandOver(c, true) })
	if got != want {
		f.t.Fatalf("got the outcome %d, want %d", got, want)
	}
}

func job(payload string) *pgproto3.NotificationResponse {
	return &pgproto3.NotificationResponse{PID: foreignPID, Channel: "jobs", Payload: payload}
}

var notifySQL = regexp.MustCompile(`^notify "?(\w+)"?, '(\d+)'$`)

// Two sessions receive a notification, the mark and another notification. The bits of order say whose turn it is.
func TestEachNotificationArrivesOnceAcrossAChangeOfSource(t *testing.T) {
	for order := range 1 << 6 {
		turns := fmt.Sprintf("%06b", order)
		if strings.Count(turns, "1") != 3 {
			continue
		}
		t.Run(turns, func(t *testing.T) {
			f := newFixture(t)
			var first, second *client
			deliver := func(channel, mark string) {
				queue := []*pgproto3.NotificationResponse{job("before " + mark), {Channel: channel, Payload: mark}, job("after " + mark)}
				sessions, next := []*scripted.Session{first.session, second.session}, []int{0, 0}
				for _, turn := range turns {
					i := turn - '0'
					m, _ := queue[next[i]].Encode(nil)
					next[i]++
					sessions[i].OnReceive(m)
				}
			}
			first = f.listen(succeed)
			second = f.listen(func(sql string, _ [][]byte) scripted.Reply {
				if mark := notifySQL.FindStringSubmatch(sql); mark != nil {
					f.Runner.Submit(func() { deliver(mark[1], mark[2]) })
				}
				return scripted.Reply{}
			})
			f.handOver(first, Adopted)
			f.handOver(second, Freed)
			f.Do(func() {
				if !second.NeedsTakeOver("s1") || !second.TakeOver(second) || second.NeedsTakeOver("s1") {
					t.Error("the session has not taken over from the relay")
				}
			})
			for _, c := range []*client{first, second} {
				if want := []string{"before 1", "after 1", "before 2", "after 2"}; !slices.Equal(c.heard, want) {
					t.Errorf("got %q, want %q", c.heard, want)
				}
			}
		})
	}
}

func TestAFailureAtEachStatementOfAChangeDisconnects(t *testing.T) {
	const statements = 7 // two limits, LISTEN and NOTIFY; two limits and UNLISTEN
	for at := range statements {
		for _, failure := range scripted.Failures() {
			f, ran := newFixture(t), 0
			first := f.listen(succeed)
			second := f.listen(func(string, [][]byte) (reply scripted.Reply) {
				if ran == at {
					reply.Failure = failure
				}
				ran++
				return reply
			})
			f.handOver(first, Adopted)
			f.handOver(second, Unchanged)
			if first.disconnected || !second.disconnected {
				t.Errorf("statement %d, %s: disconnected: %t and %t", at, failure, first.disconnected, second.disconnected)
			}
		}
	}
}

func TestASingleListenerKeepsItsSessionAndKnowsItsOwnNotifications(t *testing.T) {
	f := newFixture(t)
	c := f.listen(succeed)
	f.handOver(c, Unchanged)
	c.session.Push(&pgproto3.NotificationResponse{PID: c.session.Server.PID, Channel: "jobs"})
	c.session.Push(job("of another process"))
	f.Await("both arrive", func() bool { return slices.Equal(c.senders, []uint32{c.ID, foreignPID}) })
}

func TestTheLossOfARelayDisconnectsThoseWhoHearIt(t *testing.T) {
	f := newFixture(t)
	relayed, own := f.listen(succeed), f.listen(succeed)
	f.handOver(relayed, Adopted)
	relayed.session.HangUp()
	f.Await("the client is disconnected", func() bool { return relayed.disconnected })
	if own.disconnected {
		t.Error("so is one that hears its own session")
	}
}

func TestAnotherShardIsHeardAndAGapThereDisconnects(t *testing.T) {
	f := newFixture(t, "s2")
	c := f.listen(succeed)
	relay := f.acquired[0]
	if sent := relay.Received(); len(sent) == 0 || sent[len(sent)-1].SQL != "listen "+syntax.Quote("jobs") {
		t.Fatalf("LISTEN has returned, and s2 has got only %v", sent)
	}
	relay.Push(job("of a trigger"))
	f.Await("it arrives", func() bool { return slices.Equal(c.heard, []string{"of a trigger"}) })
	relay.HangUp()
	f.Await("the client is disconnected once s2 is heard again", func() bool {
		f.relays.Follow(nil)
		return c.disconnected && len(f.acquired) == 2
	})
}
