package listen

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/sql/syntax"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/pgwire/internal/task"
)

const (
	// maxSharedChannels bounds a client's channels in a relay, since each transaction listens to all of them anew.
	maxSharedChannels = 100
	// markWait bounds each wait of a change, and maxAhead the bytes that one session may receive ahead of the other.
	markWait = 30 * time.Second
	maxAhead = 8 << 20
)

// Client is the connection of a listener.
type Client interface {
	// Notify passes on a NotificationResponse of one of the client's sessions, or with nil of a relay.
	Notify(from *backend.Backend, m wire.Message)
	Disconnect(reason *pgconn.PgError)
	// Encoding returns its client_encoding as of its last transaction.
	Encoding() string
}

// Session is one that a client has on the home shard.
type Session interface {
	Conn() *backend.Backend
	// SetQuiet keeps its notices and changes of parameters from the client.
	SetQuiet(quiet bool)
	// ReadLastValues asks for the client's currval and lastval, and reports whether it has sent anything.
	ReadLastValues() bool
	// GiveAway takes it from its client. From then on receive gets what backend.Listener.Receive does.
	GiveAway(receive func(wire.Message))
}

// Login is what never changes of a client.
type Login struct {
	ID       uint32 // the process id that it was told
	User     string
	OneShard bool // it has named a shard with its database
}

// Listener is a client's LISTEN. It must not be copied once it is in use.
type Listener struct {
	Login
	relays *Relays
	client Client
	task   *task.Task

	channels []string // sorted; as of its last transaction
	encoding string   // of their names
	only     bool     // it has no other state in its session

	relay   *relay   // that listens to joined for it; nil: none
	joined  []string // channels, as of its last HandOver
	relayed bool     // it hears the relay, and not its session
	change  *sourceChange
}

// sourceChange is a change between a relay and a client's session that is under way.
type sourceChange struct {
	mark               string
	oldEnded, newBegun bool           // they have received the mark
	ahead              []wire.Message // of the new one, until the old one has ended
	aheadBytes         int
}

// Learn takes what a session of the home shard has said of itself.
func (l *Listener) Learn(s *backend.Backend, channels []string, otherState bool) {
	slices.Sort(channels)
	l.channels, l.encoding, l.only = channels, encodingOf(s), len(channels) > 0 && !otherState
	l.relays.listen(l, channels)
}

// Forget ends the client's LISTEN, except in the sessions that it holds.
func (l *Listener) Forget() {
	l.leave()
	*l = l.relays.Listener(l.Login, l.client, l.task)
	l.relays.listen(l, nil)
}

// Remove follows the end of the client's connection.
func (l *Listener) Remove() {
	delete(l.relays.listeners, l) // the next poll follows
	l.leave()
}

func (l *Listener) leave() {
	if r := l.relay; r != nil {
		r.unsubscribe(l, l.joined)
		l.relay = nil
		l.joined = nil
		l.relayed = false
		r.update()
	}
}

// Listens reports whether the client has channels.
func (l *Listener) Listens() bool { return len(l.channels) > 0 || l.relay != nil }

// Needs reports whether a session on a shard must go through TakeOver before a transaction uses it.
func (l *Listener) Needs(shard string) bool { return l.relayed && shard == l.relay.shard }

// TakeOver makes a session from the pool listen to the client's channels, in place of the relay. If it reports false,
// the client is disconnected.
func (l *Listener) TakeOver(s Session) bool {
	return l.keepsEncoding() &&
		l.changeSource(s, commandForEach("listen", l.channels), "unlisten "+syntax.Quote(l.relay.marks))
}

// keepsEncoding disconnects a client that has set client_encoding in a transaction without the home shard.
func (l *Listener) keepsEncoding() bool {
	same := l.client.Encoding() == l.encoding
	if !same {
		l.client.Disconnect(errMissedNotifications)
	}
	return same
}

// MayHandOver reports whether HandOver has anything to do.
func (l *Listener) MayHandOver() bool { return !l.relayed && (l.relay != nil || l.only) }

// MustRelearn reports whether Learn has to precede HandOver, because the session has changed its encoding.
func (l *Listener) MustRelearn(s *backend.Backend) bool {
	return l.only && s.Lost() == nil && encodingOf(s) != l.encoding
}

// Outcome is what HandOver has made of a session.
type Outcome uint8

// The outcomes of HandOver.
const (
	Unchanged Outcome = iota // the session listens for its client, if that has channels
	Freed                    // it listens no longer
	Adopted                  // it has become a relay, and the client has lost it
)

// HandOver follows a transaction on the home shard. If the client has its session only to listen, and mayShare says
// that it can do without one, HandOver passes the channels to a relay. The caller has shielded the task.
func (l *Listener) HandOver(s Session, mayShare bool) Outcome {
	key := relayKey{s.Conn().Shard(), l.User, l.encoding}
	if !mayShare || !l.canShare(s, key) {
		l.leave()
		return Unchanged
	}
	if l.relay != nil && l.relay.relayKey != key {
		l.leave()
	}
	r := l.relays.all[key]
	if r == nil { // a wait for another session could last for ever, if listeners that wait had them all
		l.relay = l.relays.adopt(key, s, l.channels)
		l.joined = l.channels
		l.relayed = true
		l.relay.subscribe(l, l.joined)
		return Adopted
	}
	if l.relay == nil || !slices.Equal(l.joined, l.channels) {
		r.unsubscribe(l, l.joined)
		l.relay = r
		l.joined = l.channels
		r.subscribe(l, l.joined)
		r.update()
	}
	if !r.await(l) || l.relay != r {
		l.leave()
	} else if l.changeSource(s, "", "unlisten *") {
		return Freed
	}
	return Unchanged
}

// canShare reports whether a relay can stand in for the session, and would save one. It may settle the session.
func (l *Listener) canShare(s Session, key relayKey) bool {
	fits := l.only && len(l.channels) <= maxSharedChannels && l.client.Encoding() == l.encoding
	if !fits || l.task.Gone || !l.relays.hasOtherListener(l, key) {
		return false
	}
	conn := s.Conn()
	if conn.Settle() != nil || conn.Lost() != nil || conn.Status() != wire.StatusIdle {
		return false
	}
	if l.relays.all[key] == nil && s.ReadLastValues() { // no client can ask a relay for lastval
		return conn.Settle() == nil
	}
	return true
}

func encodingOf(s *backend.Backend) string { return s.Server.Parameters["client_encoding"] }

// changeSource has s run statements before and after the mark, and returns when both sessions have received that. After
// a failure the client may have missed notifications, so it is disconnected.
func (l *Listener) changeSource(s Session, before, after string) (changed bool) {
	r := l.relay
	defer l.task.Restore(l.task.Shield())
	change := &sourceChange{mark: r.expectMark(l)}
	defer delete(r.marked, change.mark)
	l.change = change
	s.SetQuiet(true)
	limits := fmt.Sprintf("set local statement_timeout = %d; set local lock_timeout = %[1]d; ", markWait.Milliseconds())
	mark := fmt.Sprintf("listen %s; notify %[1]s, '%s'", syntax.Quote(r.marks), change.mark)
	backend.Query(s.Conn(), limits+before+mark, backend.Discard)
	err := s.Conn().Exec(limits + after)
	s.SetQuiet(false)
	if err == nil {
		l.task.WaitAtMost(markWait, func() bool { return l.change == nil || l.task.Gone })
	}
	if err != nil || l.change != nil {
		l.client.Disconnect(errMissedNotifications)
	}
	return !l.task.Gone
}

// Receive takes a notification of a session that the client holds, or with s nil one of its relay on the home shard.
func (l *Listener) Receive(s *backend.Backend, m wire.Message) {
	if l.relay == nil || (s != nil && s.Shard() != l.relay.shard) {
		l.deliver(s, m)
		return
	}
	_, channel, payload := decodeNotification(m)
	change := l.change
	fromOld := l.relayed == (s == nil)
	switch {
	case string(channel) == l.relay.marks:
		if change != nil && string(payload) == change.mark {
			l.passMark(fromOld)
		}
	case change == nil:
		if fromOld && (s != nil || l.keepsEncoding()) {
			l.deliver(s, m)
		}
	case fromOld && !change.oldEnded, !fromOld && change.newBegun && change.oldEnded:
		l.deliver(s, m)
	case !fromOld && change.newBegun:
		change.aheadBytes += len(m)
		if change.aheadBytes > maxAhead {
			l.client.Disconnect(errMissedNotifications)
			return
		}
		change.ahead = append(change.ahead, bytes.Clone(l.withSender(s, m)))
	}
}

func (l *Listener) passMark(inOld bool) {
	change := l.change
	change.oldEnded = change.oldEnded || inOld
	change.newBegun = change.newBegun || !inOld
	if !change.oldEnded || !change.newBegun {
		return
	}
	for _, m := range change.ahead {
		l.client.Notify(nil, m)
	}
	l.change = nil
	l.relayed = !l.relayed
	l.relays.later(l.task.Wake)
}

func (l *Listener) deliver(s *backend.Backend, m wire.Message) {
	l.client.Notify(s, l.withSender(s, m))
}

// withSender gives the client's own notification the process id that the client was told at its login. The relay has
// already seen to those that it passes on.
func (l *Listener) withSender(s *backend.Backend, m wire.Message) wire.Message {
	switch pid, _, _ := decodeNotification(m); {
	case s == nil:
		return m
	case pid == s.Server.PID:
		return withPID(m, l.ID)
	case l.relay != nil:
		return l.relay.withoutPooledSender(m)
	}
	return m
}

func decodeNotification(m wire.Message) (pid uint32, channel, payload []byte) {
	body := m.Body()
	return body.Uint32(), body.Text(), body.Text()
}

func withPID(m wire.Message, pid uint32) wire.Message {
	changed := bytes.Clone(m)
	binary.BigEndian.PutUint32(changed[wire.HeaderSize:], pid)
	return changed
}
