package pollrelay

import (
	"bytes"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/internal/cacheprobe"
	"ringside/internal/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }

const testSecret = "sixteen bytes or more"

var testServer = Server{Name: "c1", RunID: "first", Gen: 1}

// peer is one sidecar's channel of a shard, on one real server.
type peer struct {
	*Channel
	t      *testing.T
	client *redis.Client
}

func newPeer(t *testing.T, addr string, l Layout, subject, secret string) peer {
	t.Helper()
	open := func() *redis.Client { return redis.NewClient(&redis.Options{Addr: addr, MaxRetries: -1}) }
	r := New(Deps{
		Layout: func() Layout { return l }, Log: slog.New(slog.DiscardHandler),
		Open: func(string, string, int, time.Duration) (*redis.Client, error) { return open(), nil },
	})
	t.Cleanup(r.Close)
	p := peer{Channel: r.Join(subject), t: t, client: open()}
	t.Cleanup(func() { rig.Must(t, p.client.Close()) })
	rig.Must(t, p.SetSecret([]byte(secret)))
	return p
}

func layoutOf(role Role) Layout { return Layout{Role: role, Servers: []Server{testServer}} }

// announce returns a round whose ticket the server has acknowledged in time.
func (p peer) announce() (round Round) {
	p.t.Helper()
	rig.Await(p.t, "a ticket is acknowledged", func() bool {
		round = p.Announce()
		return round.Wanted()
	})
	return round
}

func (p peer) publish(round Round, answer string) {
	round.Publish([]byte(answer))
	p.relay.sending.Wait()
}

// probe reads the keys, and returns when it was sent.
func (p peer) probe() time.Time {
	p.t.Helper()
	reading := cacheprobe.Reading{Server: "c1", Keys: p.relay.Keys("c1"), Sent: time.Now()}
	reading.Gen = p.relay.layout.Servers[0].Gen
	values, err := p.client.MGet(p.t.Context(), reading.Keys...).Result()
	rig.Must(p.t, err)
	for _, v := range values {
		text, _ := v.(string) // nil for a key that is missing
		reading.Values = append(reading.Values, text)
	}
	p.relay.OnReading(reading)
	return reading.Sent
}

// Guards P3.
func TestAPausedPollersAnswerIsAsOldAsItsQuestion(t *testing.T) {
	t.Parallel()
	addr := rig.Redis(t).Addr()
	poller := newPeer(t, addr, layoutOf(Poller), "s1", testSecret)
	follower := newPeer(t, addr, layoutOf(Follower), "s1", testSecret)

	poller.publish(poller.announce(), "before the first probe")
	follower.probe()
	before := follower.probe()
	if got := follower.Latest(); got.Data != nil {
		t.Errorf("an answer of unknown age was taken: %q", got.Data)
	}
	round := poller.announce()
	follower.probe()
	follower.probe()
	poller.publish(round, "late")
	follower.probe()
	if got := follower.Latest(); string(got.Data) != "late" || !got.Asked.Equal(before) {
		t.Errorf("got %q, dated %v after the last probe before its ticket", got.Data, got.Asked.Sub(before))
	}
	if stored := follower.client.Get(t.Context(), follower.boards[0].answerKey).Val(); strings.Contains(stored, "late") {
		t.Error("the server's clients can read the answer")
	}
}

// Guards P3.
func TestWhichAnswersAFollowerTakes(t *testing.T) {
	t.Parallel()
	server := rig.Redis(t)
	type setUp struct {
		layout          Layout
		subject, secret string
	}
	for name, c := range map[string]struct {
		follower func(*setUp)
		damage   func(p peer, b *board) error // after the answer is stored
		taken    bool
	}{
		"nothing differs":    {taken: true},
		"another secret":     {follower: func(s *setUp) { s.secret += "!" }},
		"another database":   {follower: func(s *setUp) { s.subject += "!" }},
		"another kind":       {follower: func(s *setUp) { s.layout.Kind = "other" }},
		"another process":    {follower: func(s *setUp) { s.layout.Servers[0].RunID = "second" }},
		"another generation": {follower: func(s *setUp) { s.layout.Servers[0].Gen++ }},
		"the list is lost": {damage: func(p peer, b *board) error {
			return p.client.Del(t.Context(), b.listKey).Err()
		}},
		"the answer is altered": {damage: func(p peer, b *board) error {
			return p.client.Append(t.Context(), b.answerKey, "!").Err()
		}},
		"the answer is cut short": {damage: func(p peer, b *board) error {
			return p.client.Set(t.Context(), b.answerKey, "x", 0).Err()
		}},
		"the answer claims a later ticket": {damage: func(p peer, b *board) error {
			return p.client.SetRange(t.Context(), b.answerKey, 0, string(p.announce().ticket)).Err()
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := setUp{layoutOf(Follower), name, testSecret}
			if c.follower != nil {
				c.follower(&s)
			}
			poller := newPeer(t, server.Addr(), layoutOf(Poller), name, testSecret)
			follower := newPeer(t, server.Addr(), s.layout, s.subject, s.secret)
			poller.announce()
			follower.probe()
			poller.publish(poller.announce(), "answer")
			if c.damage != nil {
				rig.Must(t, c.damage(poller, poller.boards[0]))
			}
			follower.probe()
			if got := follower.Latest(); bytes.Equal(got.Data, []byte("answer")) != c.taken {
				t.Errorf("got %q", got.Data)
			}
		})
	}
}

// Guards P3 and P11: the poll goes on, and its answer is not stored behind a ticket that may arrive after it.
func TestASilentServerGetsNoAnswer(t *testing.T) {
	t.Parallel()
	server := rig.Redis(t)
	poller := newPeer(t, server.Addr(), layoutOf(Poller), "s1", testSecret)
	poller.announce()
	rig.Must(t, server.Pause())
	poller.announcedAt = time.Time{}
	round := poller.Announce()
	rig.Must(t, server.Resume())
	poller.publish(round, "answer")
	if err := poller.client.Get(t.Context(), poller.boards[0].answerKey).Err(); !errors.Is(err, redis.Nil) {
		t.Errorf("got %v, want no answer", err)
	}
}

func TestAServerThatLeavesMovesOnlyItsOwnBoards(t *testing.T) {
	var l Layout
	for _, name := range strings.Fields("c1 c2 c3 c4 c5") {
		l.Servers = append(l.Servers, Server{Name: name})
	}
	before := boardsOf("", "s1", l)
	l.Servers = slices.DeleteFunc(l.Servers, func(s Server) bool { return s == before[0].server })
	after := boardsOf("", "s1", l)
	if len(before) != copies || len(after) != copies || after[0].listKey != before[1].listKey {
		t.Errorf("the boards were %v, and are %v", before, after)
	}
}
