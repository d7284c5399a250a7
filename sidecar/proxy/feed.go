package proxy

import (
	"bytes"
	"errors"
	"time"

	"ringside/internal/evloop"
	"ringside/internal/wait"
	"ringside/resp"
	"ringside/sidecar/topology"
)

// feed is a connection of one worker to one cache server that holds the subscriptions of one lane. It speaks RESP3, in
// which neither messages nor confirmations can be taken for replies. Lost, it is opened again, with growing pauses, as
// long as its lane has subscriptions.
type feed struct {
	hub    *hub
	key    feedKey
	up     *upstream
	errand *request // of its PINGs

	live    bool // connected or connecting, and all subscriptions have been posted
	leaving bool // its server serves nothing any more
	posted  bool // a command was posted after the last PING
	pings   []feedPing
	pause   time.Duration // before the next attempt to connect; 0 once a PING was answered
	timer   *evloop.Timer // the next attempt to connect, or the next look whether the server is there

	// Of the feed that delivers:
	owners  ownership // as it was when the server published the message that comes next
	waitFor int       // sources of hand-overs whose last messages must be delivered first
	backlog [][]byte  // the messages that wait for that
	size    int       // bytes in backlog
}

type feedKey struct {
	name, addr string
	lane       int
}

// feedPing is a PING that has not been answered.
type feedPing struct {
	confirms bool // commands were posted before it, so an error may be the reply to one of them
	answered func(error)
}

// feedBeat is how often a server that says nothing is asked whether it is still there; a feed without subscriptions is
// closed then.
const feedBeat = 10 * time.Second

func newFeed(h *hub, key feedKey) *feed {
	f := &feed{hub: h, key: key, up: h.worker.newUpstream(upstreamKey{name: key.name, addr: key.addr, proto: 3})}
	f.up.feed, f.up.bare, f.errand = f, true, errand(f)
	return f
}

// delivers reports whether the feed's messages go to clients. Those of other lanes are copies.
func (f *feed) delivers() bool { return f.key.lane == 0 }

// settled reports whether the server has executed all that was posted.
func (f *feed) settled() bool { return !f.posted && len(f.pings) == 0 }

// down reports whether the topology says that the server is down.
func (f *feed) down() bool {
	t := f.hub.worker.routes.topology
	i := t.CacheIndex(f.key.name)
	return i < 0 || t.Caches[i].State == topology.Down
}

// away reports whether waiting for the server would probably end in a timeout.
func (f *feed) away() bool { return !f.up.ready && (f.up.doubted || f.down()) }

// failure says why the feed is not open.
func (f *feed) failure() error {
	if f.up.lastErr == nil {
		return errNoCacheServer
	}
	return &CacheDownError{Server: f.key.name, Err: f.up.lastErr}
}

// open connects and posts all subscriptions of the lane.
func (f *feed) open() {
	f.live = true
	f.up.dial()
	if f.delivers() {
		f.owners = f.hub.worker.change.ownership()
		// A call, unlike the other subscriptions, so that a server may refuse it.
		f.up.sendCommand(nil, stepNone, []byte(subscribeWords[shardScope]), []byte(topology.SwitchChannel))
	}
	for s := range f.hub.wanted[f.key.lane] {
		f.post(subscribeWords[s.scope], s.name)
	}
	f.check()
	f.after(feedBeat)
}

func (f *feed) post(word, name string) {
	f.posted = true
	f.up.post([]byte(word), []byte(name))
}

// ping calls answered when the server has executed all that was posted, or when the feed is lost. It must be live.
func (f *feed) ping(answered func(error)) {
	f.pings = append(f.pings, feedPing{confirms: f.posted, answered: answered})
	f.posted = false
	f.up.sendCommand(f.errand, 0, []byte("PING"))
}

// check makes sure that the server's silence is noticed.
func (f *feed) check() {
	if len(f.pings) == 0 {
		f.ping(func(error) {})
	}
}

// replied implements task.
func (f *feed) replied(_ *worker, u *upstream, _ int32, frame []byte) {
	p := f.pings[0]
	if text := resp.ErrorText(frame); text != nil && p.confirms {
		u.giveUp(errors.New(string(text)))
		return
	}
	f.pings, f.pause = f.pings[1:], 0
	p.answered(nil)
}

// refused implements task. A call of lost follows.
func (f *feed) refused(*worker, int32, error) {}

// after sets the time of the next beat.
func (f *feed) after(d time.Duration) {
	if f.timer == nil {
		f.timer = f.hub.worker.loop.AfterFunc(max(d, 0), f.beat)
		return
	}
	f.timer.Reset(max(d, 0))
}

func (f *feed) beat() {
	f.hub.worker.turn()
	switch {
	case f.leaving, len(f.hub.wanted[f.key.lane]) == 0:
		f.close(errNotNeeded)
	case f.live:
		f.check()
		f.after(feedBeat)
	default:
		f.open()
	}
}

// close ends the feed for good.
func (f *feed) close(reason error) {
	f.timer.Stop()
	delete(f.hub.feeds, f.key)
	f.up.feed, f.up.retired = nil, true
	if f.up.conn != nil {
		f.up.conn.Close(reason)
	}
	f.up.lost(reason)
	f.fail(reason)
}

// lost is told that the connection has ended.
func (f *feed) lost(err error) {
	w := f.hub.worker
	if err != evloop.ErrLoopStopped {
		first := f.hub.feeds[feedKey{f.key.name, f.key.addr, 0}]
		if again := f.pause == pauseMin; again && first != nil && first.up.ready {
			w.server.log.Warn("a connection that counts subscribers cannot be opened: messages are delivered, but "+
				"PUBLISH and PUBSUB count too few", "server", f.key.name, "error", err)
		}
		f.pause = wait.Backoff(f.pause, pauseMin, pauseMax)
		f.after(max(f.pause, f.up.retryAt.Sub(w.loop.Now())))
	}
	f.fail(err)
}

// fail ends the wait for all PINGs.
func (f *feed) fail(err error) {
	pings := f.pings
	f.live, f.posted, f.pings = false, false, nil
	for _, p := range pings {
		p.answered(&CacheDownError{Server: f.key.name, Err: err})
	}
}

// pushed takes what the server says unasked: messages, and confirmations.
func (f *feed) pushed(frame []byte) {
	if !f.delivers() {
		return
	}
	m, ok := parseMessage(frame)
	switch {
	case !ok:
		if string(m.topic) == topology.SwitchChannel && string(m.word) == subscribeWords[shardScope] {
			f.up.calls.pop() // see open
		}
	case m.scope == shardScope && string(m.channel) == topology.SwitchChannel:
		f.announced(string(m.payload))
	case isOurs(m.channel), m.scope != shardScope && !f.passes(m.channel, m.payload):
	case f.waitFor > 0 && f.size < f.hub.worker.server.cfg.OutputMessages:
		f.backlog, f.size = append(f.backlog, bytes.Clone(frame)), f.size+len(frame)
	default:
		f.flush()
		f.hub.message(m.scope, m.topic, frame)
	}
}

// announced takes the word of a hand-over's driver. What a new owner publishes from here on is later than all that the
// source has published for the same clients, but the source's feed may be behind:
//
//  1. The source publishes m1, which waits in its feed.
//  2. The hand-over switches, and the new owner publishes m2.
//  3. The worker reads m2 first.
//
// So this feed's messages wait until the source's feed has answered a PING.
func (f *feed) announced(text string) {
	a, ok := topology.ParseAnnouncement(text)
	if !ok {
		return
	}
	f.owners.reach(a)
	if source := f.hub.delivering(a.From); source != nil && source != f {
		f.waitFor++
		source.ping(func(error) {
			if f.waitFor--; f.waitFor == 0 {
				f.flush()
			}
		})
	}
}

// flush delivers the backlog.
func (f *feed) flush() {
	for _, frame := range f.backlog {
		m, _ := parseMessage(frame)
		f.hub.message(m.scope, m.topic, frame)
	}
	f.backlog, f.size = nil, 0
}

// pushedMessage is a push taken apart. Its fields alias the frame.
type pushedMessage struct {
	scope                         scope
	word, topic, channel, payload []byte
}

// parseMessage reads a push. If that is no message, only word and topic are set.
func parseMessage(frame []byte) (m pushedMessage, ok bool) {
	elements, _ := resp.ElementsOf(frame)
	m.word, m.topic = nextBulk(&elements), nextBulk(&elements)
	for sc := range scope(scopes) {
		if string(m.word) != messageWords[sc] {
			continue
		}
		if m.scope, m.channel = sc, m.topic; sc == patternScope {
			m.channel = nextBulk(&elements)
		}
		m.payload = nextBulk(&elements)
		return m, true
	}
	return m, false
}

func nextBulk(e *resp.Elements) []byte {
	frame, ok := e.Next()
	if !ok {
		return nil
	}
	text, _ := resp.BulkOf(frame)
	return text
}
