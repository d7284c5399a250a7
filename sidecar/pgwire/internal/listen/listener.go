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
	// maxSharedChannels is the most channels that a client may have and still use a relay on the home shard, since each
	// of its transactions listens to all of them anew.
	maxSharedChannels = 100
	// markWait is the timeout of each wait during a change of source.
	markWait = 30 * time.Second
	// maxAhead is the most bytes of notifications that the new source may receive before the old one reaches the mark.
	// Beyond that the client is disconnected.
	maxAhead = 8 << 20
)

// Client is the connection of a client that listens.
type Client interface {
	// Notify sends the NotificationResponse m to the client, or queues it while the client is busy, and disconnects a
	// client whose queue is too long. from is the client's own session that has received m, or nil if m came through a
	// relay, a shared listening session, or was held back during a switch between the two.
	Notify(from *backend.Backend, m wire.Message)
	// Disconnect closes the client's connection, and gives it reason as the error.
	Disconnect(reason *pgconn.PgError)
	// Encoding returns the client's client_encoding as of its last transaction.
	Encoding() string
}

// Session is a session that a client holds on the home shard.
type Session interface {
	// Conn returns the session's connection to the server.
	Conn() *backend.Backend
	// SetQuiet sets whether the session's notices and changes of parameters are withheld from the client.
	SetQuiet(quiet bool)
	// ReadLastValues asks the session for the client's values of currval and lastval, so that the client keeps them
	// without the session. It does not wait for the reply, and reports whether there was anything to ask.
	ReadLastValues() bool
	// GiveAway takes the session from its client, to become a relay, which listens on behalf of many clients. From then
	// on receive gets the session's notices, notifications and ParameterStatus messages.
	GiveAway(receive func(wire.Message))
}

// Login holds the facts about a client that are fixed when it logs in.
type Login struct {
	// ID is the process id that the client was told at its login.
	ID uint32
	// User is the role that the client has logged in as.
	User string
	// OneShard is true if the client has chosen a single shard by the database name in its login. It then gets no
	// notifications from the other shards.
	OneShard bool
}

// Listener is the LISTEN state of one client. It must not be copied once it is in use.
type Listener struct {
	// Login holds the client's process id and role, and whether it is confined to one shard.
	Login
	// relays holds the event loop's relays, the sessions that listen on behalf of many clients.
	relays *Relays
	// client is the connection to which notifications are sent.
	client Client
	// task is the client's task. It waits until the shared sessions listen to the client's new channels, and while the
	// client's notifications are switched between its own session and a shared one.
	task *task.Task

	// channels lists the channels that the client listens to as of its last transaction, sorted.
	channels []string
	// encoding is the client_encoding in which the names in channels are written.
	encoding string
	// listenOnly is true if the client has channels, and LISTEN was the only state in its session on the home shard at
	// the last Learn.
	listenOnly bool

	// relay is the shared listening session on the home shard to which the client is subscribed, or nil. The
	// subscription continues while the client uses its own session.
	relay *relay
	// joined lists the channels for which the client is subscribed to relay, the shared listening session. They are its
	// channels as of its last HandOver.
	joined []string
	// relayed is true if the client gets the home shard's notifications from relay, the shared listening session, and
	// false if it gets them from its own session.
	relayed bool
	// change is the switch in progress of the client's notifications between a shared listening session and its own, or
	// nil.
	change *sourceChange
}

// sourceChange is the state of a change of a client's source, from a relay to its own session or back.
type sourceChange struct {
	// mark is the payload of the notification that marks the switch: the client gets earlier notifications from the old
	// session, and later ones from the new.
	mark string
	// oldEnded is true once the session that has supplied the client's notifications so far has received the special
	// notification that marks the switch.
	oldEnded bool
	// newBegun is true once the session that is to supply the client's notifications has received the special
	// notification that marks the switch.
	newBegun bool
	// ahead holds the notifications that the new session has received after the one that marks the switch. The client
	// gets them when the old session has reached that mark too, which keeps them in order.
	ahead []wire.Message
	// aheadBytes is the total size of the messages in ahead.
	aheadBytes int
}

// Learn records the channels to which s, the client's session on the home shard, has said that it listens. otherState
// is true if s also has session state other than LISTEN, in which case a shared session cannot take over the listening.
// If there are channels, and they differ from the earlier ones, Learn waits a limited time for the shared sessions on
// the other shards to listen to them.
func (l *Listener) Learn(s *backend.Backend, channels []string, otherState bool) {
	slices.Sort(channels)
	l.channels = channels
	l.encoding = encodingOf(s)
	l.listenOnly = len(channels) > 0 && !otherState
	l.relays.listen(l, channels)
}

// Forget drops all of the client's channels, and unsubscribes it from the shared listening sessions. It sends no
// UNLISTEN to the sessions that the client holds.
func (l *Listener) Forget() {
	l.leave()
	*l = l.relays.Listener(l.Login, l.client, l.task)
	l.relays.listen(l, nil)
}

// Remove unregisters the listener. Call it when the client's connection has ended.
func (l *Listener) Remove() {
	delete(l.relays.listeners, l) // The next call of Follow updates the relays of the other shards.
	l.leave()
}

// leave unsubscribes the client from its relay, the shared listening session on the home shard, if it has one. It
// closes that relay if no other client is left.
func (l *Listener) leave() {
	if r := l.relay; r != nil {
		r.unsubscribe(l, l.joined)
		l.relay = nil
		l.joined = nil
		l.relayed = false
		r.update()
	}
}

// Listens reports whether the client has channels, or is still subscribed to a shared listening session on the home
// shard.
func (l *Listener) Listens() bool { return len(l.channels) > 0 || l.relay != nil }

// NeedsTakeOver reports whether the client gets the named shard's notifications from a relay, a shared listening
// session, in place of its own session. A session on that shard must then go through TakeOver before a transaction uses
// it.
func (l *Listener) NeedsTakeOver(shard string) bool { return l.relayed && shard == l.relay.shard }

// TakeOver makes s, a session from the pool, listen to the client's channels in place of the relay, the shared session
// that listens between the client's transactions. It waits until the switch is complete. If it reports false, the
// client has been disconnected.
func (l *Listener) TakeOver(s Session) bool {
	return l.keepsEncoding() &&
		l.changeSource(s, commandForEach("listen", l.channels), "unlisten "+syntax.Quote(l.relay.markChannel))
}

// keepsEncoding reports whether the client's encoding is still that of its channels, and disconnects the client
// otherwise. The two differ if the client has set client_encoding in a transaction that did not use the home shard.
func (l *Listener) keepsEncoding() bool {
	same := l.client.Encoding() == l.encoding
	if !same {
		l.client.Disconnect(errMissedNotifications)
	}
	return same
}

// MayHandOver reports whether HandOver, which passes the client's channels to a shared listening session, may have
// anything to do: the client gets notifications from its own session, and either is subscribed to a shared one or has
// no state but LISTEN.
func (l *Listener) MayHandOver() bool { return !l.relayed && (l.relay != nil || l.listenOnly) }

// MustRelearn reports whether the names of the client's channels must be read again and given to Learn before HandOver,
// because the session s has changed its encoding.
func (l *Listener) MustRelearn(s *backend.Backend) bool {
	return l.listenOnly && s.Lost() == nil && encodingOf(s) != l.encoding
}

// Outcome says what HandOver has done with the client's session.
type Outcome uint8

// The outcomes of HandOver.
const (
	// Unchanged means that the client keeps the session, which listens to its channels if it has any.
	Unchanged Outcome = iota
	// Freed means that a relay has taken over, and the session has stopped listening.
	Freed
	// Adopted means that the session has become a relay, and the client has lost it.
	Adopted
)

// HandOver passes the client's channels from its session s to a relay, a session that listens for many clients, if the
// client needs s only to listen and another client could share the relay. If there is no relay yet, s becomes it. A
// client that cannot share leaves the relay that it had, and a switch that fails disconnects the client. mayShare is
// true if the client may do without a session of its own. HandOver may wait for the sessions. Call it after a
// transaction on the home shard, with the task shielded from interruption.
func (l *Listener) HandOver(s Session, mayShare bool) Outcome {
	key := relayKey{s.Conn().Shard(), l.User, l.encoding}
	if !mayShare || !l.canShare(s, key) {
		l.leave()
		return Unchanged
	}
	if l.relay != nil && l.relay.relayKey != key {
		l.leave()
	}
	r := l.relays.byKey[key]
	if r == nil {
		// The client's own session becomes the relay. A wait for another session could last for ever, if the listeners
		// that wait held them all.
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

// canShare reports whether the relay for key, a session that listens for many clients, can replace the client's session
// s, and whether that would save a session. It may wait for s to answer what it has been sent. If s is to become the
// relay, canShare first saves the client's values of currval and lastval.
func (l *Listener) canShare(s Session, key relayKey) bool {
	fits := l.listenOnly && len(l.channels) <= maxSharedChannels && l.client.Encoding() == l.encoding
	if !fits || l.task.Gone || !l.relays.hasOtherListener(l, key) {
		return false
	}
	conn := s.Conn()
	if conn.Settle() != nil || conn.Lost() != nil || conn.Status() != wire.StatusIdle {
		return false
	}
	if l.relays.byKey[key] == nil && s.ReadLastValues() { // s will become the relay, which no client can ask for lastval.
		return conn.Settle() == nil
	}
	return true
}

// encodingOf returns the client_encoding that the session s has last reported.
func encodingOf(s *backend.Backend) string { return s.Server.Parameters["client_encoding"] }

// changeSource switches the client's notifications from its relay, the shared listening session, to its own session s,
// or back. s runs the SQL in before, sends a notification that marks the point of the switch, and runs the SQL in
// after. changeSource then waits up to markWait for both sessions to receive the mark. After a failure or a timeout the
// client may have missed notifications, so it is disconnected. changed is false if the client is gone.
func (l *Listener) changeSource(s Session, before, after string) (changed bool) {
	r := l.relay
	defer l.task.Restore(l.task.Shield())
	change := &sourceChange{mark: r.expectMark(l)}
	defer delete(r.marked, change.mark)
	l.change = change
	s.SetQuiet(true)
	limits := fmt.Sprintf("set local statement_timeout = %d; set local lock_timeout = %[1]d; ", markWait.Milliseconds())
	mark := fmt.Sprintf("listen %s; notify %[1]s, '%s'", syntax.Quote(r.markChannel), change.mark)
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

// Receive passes the notification m to the client, unless the client gets it through another session, or m only marks a
// switch between two sessions. During a switch it may hold m back to keep the order. It disconnects a client for which
// too much is held back, or whose encoding is no longer that of the shared session that m comes from. s is the client's
// own session that has received m, or nil if the shared listening session on the home shard has.
func (l *Listener) Receive(s *backend.Backend, m wire.Message) {
	if l.relay == nil || (s != nil && s.Shard() != l.relay.shard) {
		l.deliver(s, m)
		return
	}
	_, channel, payload := decodeNotification(m)
	change := l.change
	fromOld := l.relayed == (s == nil)
	switch {
	case string(channel) == l.relay.markChannel:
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

// passMark records that a session has received the notification that marks the switch of the client from one session to
// another: the old session if inOld is true, and else the new one. Once both have, it sends the client the
// notifications that were held back, completes the switch, and wakes the client's task.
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

// deliver sends the notification m to the client, with the sender's process id adjusted by withSender. s is the session
// that has received m, or nil for a shared listening session.
func (l *Listener) deliver(s *backend.Backend, m wire.Message) {
	l.client.Notify(s, l.withSender(s, m))
}

// withSender returns m with the sender's process id that the client is to see. The client's own notification gets the
// id that the client was told at its login. If the client has a relay, that of another pooled session gets 0. s is the
// session that has received m. If s is nil, m comes from a shared listening session, which has already adjusted it.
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

// decodeNotification returns the sender's process id, the channel and the payload of a NotificationResponse.
func decodeNotification(m wire.Message) (pid uint32, channel, payload []byte) {
	body := m.Body()
	return body.Uint32(), body.Text(), body.Text()
}

// withPID returns a copy of the notification m in which the sender's process id is pid.
func withPID(m wire.Message, pid uint32) wire.Message {
	changed := bytes.Clone(m)
	binary.BigEndian.PutUint32(changed[wire.HeaderSize:], pid)
	return changed
}
