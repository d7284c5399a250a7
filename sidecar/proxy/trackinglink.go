package proxy

import (
	"bytes"
	"fmt"
	"strconv"
	"time"

	"ringside/cache"
	"ringside/internal/evloop"
	"ringside/resp"
)

// link is a worker's connection to one cache server by which invalidations come. The worker's shared connections
// redirect theirs to it. While there are clients in BCAST mode, the server has a second link, in that mode itself.
type link struct {
	tracker *tracker
	key     linkKey
	up      *upstream
	request *request // takes its replies
	id      []byte   // what the server calls it
	asking  int      // unanswered commands that set it up
	ready   bool     // invalidations come
	failed  bool     // its last attempt ended without that
	refusal string   // the server's words, if it does not offer tracking
}

type linkKey struct {
	name, addr string
	bcast      bool
}

// The commands of a link, as call.part.
const (
	linkID    int32 = iota
	linkStart       // from its reply on, invalidations come
	linkMore        // any other
)

// reviewLinks opens the links that the topology and the clients call for, and closes all others.
func (k *tracker) reviewLinks() {
	w := k.worker
	if len(k.bcast.clients) == 0 {
		k.bcast.cover = nil
	}
	wanted := map[linkKey]bool{}
	if t := w.routes.topology; t != nil && k.timer != nil {
		for i := range t.Caches {
			if c := &t.Caches[i]; c.Reachable() {
				wanted[linkKey{c.Name, c.Addr, false}] = true
				wanted[linkKey{c.Name, c.Addr, true}] = len(k.bcast.cover) > 0
			}
		}
	}
	for key, l := range k.links {
		switch {
		case !wanted[key]:
			delete(k.links, key)
			l.up.retired = true
			l.up.drop(errNotNeeded)
		case l.ready && w.names(l.up) != nil:
			l.up.drop(errStranger)
		}
	}
	for key, want := range wanted {
		if !want {
			continue
		}
		l := k.links[key]
		if l == nil {
			l = &link{tracker: k, key: key, up: w.newUpstream(upstreamKey{name: key.name, addr: key.addr, proto: 3})}
			l.up.link, l.up.bare, l.request = l, true, errand(l)
			k.links[key] = l
		}
		l.open()
	}
}

// open sets the link up, unless that is done or under way, or has to wait after a failure.
func (l *link) open() {
	if l.ready || l.asking > 0 || l.up.room() != nil {
		return
	}
	if l.key.bcast {
		l.listenTo(l.tracker.bcast.cover, linkStart)
		return
	}
	l.ask(linkID, "CLIENT", "ID")
	l.ask(linkMore, "CLIENT", "TRACKING", "ON", "OPTIN") // to learn whether the shared connections may do so
	l.ask(linkMore, "CLIENT", "CACHING", "YES")
	l.ask(linkStart, "CLIENT", "TRACKING", "OFF")
}

func (l *link) ask(step int32, args ...string) {
	l.asking++
	l.up.send(resp.AppendCommandString(nil, args...), l.request, step)
}

// replied implements task.
func (l *link) replied(w *worker, u *upstream, step int32, frame []byte) {
	l.asking--
	switch {
	case frame[0] == '-':
		l.id = nil
		if l.refusal == "" && (bytes.HasPrefix(frame, []byte("-NOPERM")) || bytes.HasPrefix(frame, []byte("-ERR"))) {
			l.refusal = string(resp.ErrorText(frame))
		}
		l.down()
	case step == linkID:
		id, _ := resp.IntOf(frame)
		l.id = strconv.AppendInt(nil, id, 10)
	case step == linkMore, !l.key.bcast && l.id == nil:
	case w.names(u) != nil:
		u.conn.Close(w.names(u))
	default:
		l.ready, l.failed, l.refusal = true, false, ""
		if l.key.bcast {
			l.tracker.flushBroadcast() // what changed before was not reported
		}
	}
}

// refused implements task. The end of the connection is told to lost.
func (*link) refused(*worker, int32, error) {}

// lost is told that the connection has ended.
func (l *link) lost() {
	l.asking = 0
	l.down()
}

// down flushes the clients that rely on the link. For those in BCAST mode that repeats with each failed attempt, since
// they can still read the server's rows from the shards.
func (l *link) down() {
	k := l.tracker
	l.ready, l.failed = false, true
	if l.key.bcast {
		k.flushBroadcast()
		return
	}
	for _, u := range k.worker.upstreams {
		if u.redirect == l {
			k.disarm(u)
		}
	}
}

// pushed takes an invalidation.
func (l *link) pushed(frame []byte) {
	k := l.tracker
	elements, _ := resp.ElementsOf(frame)
	if word, _ := elements.Next(); string(word) != "$10\r\ninvalidate\r\n" {
		return
	}
	list, _ := elements.Next()
	if resp.IsNull(list) { // FLUSHDB or FLUSHALL; it comes once for each connection that redirects here
		k.flushIf(func(t *tracking) bool { return t.bcast && l.key.bcast || !t.bcast && !l.key.bcast && !t.flushed })
		return
	}
	var names []string
	for keys, _ := resp.ElementsOf(list); keys.Len() > 0; {
		element, _ := keys.Next()
		name, _ := resp.BulkOf(element)
		names = append(names, string(name))
	}
	if l.key.bcast {
		k.broadcast(names)
		return
	}
	for _, name := range names {
		k.changed(name) // outside database 0 any name is a key
		if _, _, row, isEntry := cache.ParseName(name); isEntry {
			k.changed(row)
		}
	}
}

// refusal returns the error of CLIENT TRACKING ON if a server does not offer tracking.
func (k *tracker) refusal() error {
	for _, l := range k.links {
		if l.refusal != "" {
			return resp.Refusal(fmt.Sprintf("ERR CLIENT TRACKING is not available, because cache server %s refuses it (%s); "+
				"allow CLIENT TRACKING, CLIENT CACHING and CLIENT ID there, or turn client-side caching off",
				l.key.name, l.refusal))
		}
	}
	return nil
}

var cachingYes = resp.AppendCommandString(nil, "CLIENT", "CACHING", "YES")

// arm has the server track the keys that the next command or transaction on u reads; false if that cannot be.
func (k *tracker) arm(t *tracking, u *upstream) bool {
	if u.owner != nil {
		return false // it is closed soon, and the server forgets its keys then
	}
	if u.redirect == nil {
		l := k.links[linkKey{u.name, u.addr, false}]
		if l == nil || !l.ready {
			return false
		}
		u.redirect = l
		k.sendRedirect(u)
	}
	u.send(cachingYes, k.arming, 0)
	if t.via == nil {
		t.via = map[*upstream]struct{}{}
	}
	t.via[u] = struct{}{}
	return true
}

// sendRedirect puts u into OPTIN mode, with these further options.
func (k *tracker) sendRedirect(u *upstream, options ...string) {
	args := append([]string{"CLIENT", "TRACKING", "ON", "OPTIN", "REDIRECT", string(u.redirect.id)}, options...)
	u.send(resp.AppendCommandString(nil, args...), k.arming, 0)
}

// disarm flushes the clients whose reads were armed on u: the server no longer reports their keys.
func (k *tracker) disarm(u *upstream) {
	u.redirect = nil
	if u.conn != nil || u.dialing {
		u.sendCommand(nil, stepNone, []byte("CLIENT"), []byte("TRACKING"), []byte("OFF"))
	}
	k.flushIf(func(t *tracking) bool {
		_, read := t.via[u]
		return read
	})
}

// armingReplies is the task of the commands that arm.
type armingReplies struct{}

// replied implements task. It comes before the reply to the read that relies on it.
func (armingReplies) replied(w *worker, u *upstream, _ int32, frame []byte) {
	if frame[0] == '-' {
		w.tracker.disarm(u)
	}
}

// refused implements task. The read fails too.
func (armingReplies) refused(*worker, int32, error) {}

// beat pings the connections that carry tracking. So their loss is noticed, and no server closes them as idle.
func (k *tracker) beat() {
	ping := func(u *upstream) {
		if u.ready && u.owes() == 0 {
			u.ask(stepNone, "PING")
		}
	}
	for _, l := range k.links {
		ping(l.up)
	}
	for _, u := range k.worker.upstreams {
		if u.redirect != nil {
			ping(u)
		}
	}
}

// pingLimit bounds how long a client's PING waits for the links.
const pingLimit = time.Second

func (l *link) isReady() bool { return l.ready }

// isPromising reports whether the link is ready, or worth waiting for: its server has not failed to answer before.
func (l *link) isPromising() bool { return l.ready || l.asking > 0 && (!l.failed || l.up.ready) }

// roundTrip pings the chosen links, and calls then when all have answered or failed, or after limit unless that is 0.
func (k *tracker) roundTrip(limit time.Duration, chosen func(*link) bool, then func()) {
	trip := &linkTrip{left: 1, then: then}
	r := errand(trip)
	for _, l := range k.links {
		if chosen(l) && l.up.room() == nil {
			trip.left++
			l.up.sendCommand(r, 0, []byte("PING"))
		}
	}
	if limit > 0 && trip.left > 1 {
		trip.timer = k.worker.loop.AfterFunc(limit, trip.end)
	}
	trip.answered()
}

// linkTrip is the task of roundTrip.
type linkTrip struct {
	left  int
	timer *evloop.Timer
	then  func() // nil once it has been called
}

func (t *linkTrip) replied(*worker, *upstream, int32, []byte) { t.answered() }
func (t *linkTrip) refused(*worker, int32, error)             { t.answered() }

func (t *linkTrip) answered() {
	if t.left--; t.left == 0 {
		t.end()
	}
}

func (t *linkTrip) end() {
	if t.timer != nil {
		t.timer.Stop()
	}
	if then := t.then; then != nil {
		t.then = nil
		then()
	}
}
