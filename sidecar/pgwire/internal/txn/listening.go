package txn

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"ringside/internal/sql/syntax"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
)

// A transaction on the home shard runs in a session that listens to the client's channels. So the server decides what
// LISTEN, UNLISTEN and pg_listening_channels() do, wherever they stand. Between its transactions the client hears its
// channels through a relay, and needs no session.
//
// Both sessions read the server's one queue of notifications, each at its own pace. So a change from one to the other
// takes place at a mark in that queue:
//
//  1. Both listen to the client's channels, and to the relay's channel for marks.
//  2. The client's session sends a mark.
//  3. The client gets what the old one receives before the mark, and then what the new one receives after it.

const (
	// maxSharedChannels bounds a client's channels in a relay, since each transaction listens to all of them anew.
	maxSharedChannels = 100
	// markWait bounds each wait of a change, and maxAhead the bytes that one session may receive ahead of the other.
	markWait = 30 * time.Second
	maxAhead = 8 << 20
)

// listening is a client's LISTEN on the home shard.
type listening struct {
	c        *Client
	channels []string // sorted; as of its last transaction
	encoding string   // of their names
	only     bool     // it has no other state in its session

	relay   *relay   // that listens to joined for it; nil: none
	joined  []string // channels, as of its last handOver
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

// learn takes what a session of the home shard has said of itself.
func (l *listening) learn(s *Session, channels []string, otherState bool) {
	slices.Sort(channels)
	l.channels, l.encoding, l.only = channels, s.Parameter(clientEncoding), len(channels) > 0 && !otherState
	l.c.m.relays.listen(l.c, channels)
}

// forget ends the client's LISTEN, except in the sessions that it holds.
func (l *listening) forget() {
	l.leave()
	*l = listening{c: l.c}
	l.c.m.relays.listen(l.c, nil)
}

func (l *listening) leave() {
	if r := l.relay; r != nil {
		r.unsubscribe(l.c, l.joined)
		l.relay, l.joined, l.relayed = nil, nil, false
		r.update()
	}
}

// needs reports whether a session on a shard must go through takeOver before a transaction uses it.
func (l *listening) needs(shard string) bool { return l.relayed && shard == l.relay.shard }

// takeOver makes a session from the pool listen to the client's channels, in place of the relay. If it reports false,
// the client is disconnected.
func (l *listening) takeOver(s *Session) bool {
	s.kept = true
	return l.keepsEncoding() &&
		l.changeSource(s, commandForEach("listen", l.channels), "unlisten "+syntax.Quote(l.relay.marks))
}

// keepsEncoding disconnects a client that has set client_encoding in a transaction without the home shard.
func (l *listening) keepsEncoding() bool {
	same := l.c.settings.reported[clientEncoding] == l.encoding
	if !same {
		l.c.front.Disconnect(errMissedNotifications)
	}
	return same
}

// handOver follows a transaction. If the client has its session only to listen, it passes the channels to a relay, and
// reports whether the session has become that relay. Otherwise s.kept says whether the client still needs it.
func (l *listening) handOver(s *Session) (adopted bool) {
	c := l.c
	if l.relayed || s.Shard() != c.m.topology().Home() || l.relay == nil && !l.only {
		return false
	}
	defer c.task.Restore(c.task.Shield())
	if l.only && s.Lost() == nil && s.Parameter(clientEncoding) != l.encoding {
		s.inspect()
	}
	key := relayKey{s.Shard(), c.User, l.encoding}
	shares := l.only && s.kept && !c.SessionMode && !c.task.Gone && len(l.channels) <= maxSharedChannels &&
		c.settings.reported[clientEncoding] == l.encoding && c.m.relays.hasOtherListener(c, key) &&
		s.Settle() == nil && s.Lost() == nil && s.isIdle()
	if shares && c.m.relays.all[key] == nil && s.readValues() { // no client can ask a relay for lastval
		shares = s.Settle() == nil
	}
	if !shares || l.relay != nil && l.relay.relayKey != key {
		l.leave()
	}
	if !shares {
		return false
	}
	r := c.m.relays.all[key]
	if r == nil { // a wait for another session could last for ever, if listeners that wait had them all
		c.held = slices.DeleteFunc(c.held, func(held *Session) bool { return held == s })
		l.relay, l.joined, l.relayed = c.m.relays.adopt(key, s, l.channels), l.channels, true
		l.relay.subscribe(c, l.joined)
		return true
	}
	if l.relay == nil || !slices.Equal(l.joined, l.channels) {
		r.unsubscribe(c, l.joined)
		l.relay, l.joined = r, l.channels
		r.subscribe(c, l.joined)
		r.update()
	}
	if !r.await(c) || l.relay != r {
		l.leave()
	} else if l.changeSource(s, "", "unlisten *") {
		s.kept = false
	}
	return false
}

// changeSource has s run statements before and after the mark, and returns when both sessions have received that. After
// a failure the client may have missed notifications, so it is disconnected.
func (l *listening) changeSource(s *Session, before, after string) (changed bool) {
	c, r := l.c, l.relay
	defer c.task.Restore(c.task.Shield())
	change := &sourceChange{mark: r.expectMark(c)}
	defer delete(r.marked, change.mark)
	l.change, s.quiet = change, true
	limits := fmt.Sprintf("set local statement_timeout = %d; set local lock_timeout = %[1]d; ", markWait.Milliseconds())
	mark := fmt.Sprintf("listen %s; notify %[1]s, '%s'", syntax.Quote(r.marks), change.mark)
	backend.Query(s.Backend, limits+before+mark, backend.Discard)
	err := s.Exec(limits + after)
	if s.quiet = false; err == nil {
		c.task.WaitAtMost(markWait, func() bool { return l.change == nil || c.task.Gone })
	}
	if err != nil || l.change != nil {
		c.front.Disconnect(errMissedNotifications)
	}
	return !c.task.Gone
}

// receive takes a notification of a session that the client holds, or with s nil one of its relay on the home shard.
func (l *listening) receive(s *Session, m wire.Message) {
	if l.relay == nil || s != nil && s.Shard() != l.relay.shard {
		l.deliver(s, m)
		return
	}
	_, channel, payload := decodeNotification(m)
	change, fromOld := l.change, l.relayed == (s == nil)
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
		if change.aheadBytes += len(m); change.aheadBytes > maxAhead {
			l.c.front.Disconnect(errMissedNotifications)
			return
		}
		change.ahead = append(change.ahead, bytes.Clone(l.withSender(s, m)))
	}
}

func (l *listening) passMark(inOld bool) {
	change := l.change
	change.oldEnded, change.newBegun = change.oldEnded || inOld, change.newBegun || !inOld
	if !change.oldEnded || !change.newBegun {
		return
	}
	for _, m := range change.ahead {
		l.c.front.Notify(nil, m)
	}
	l.change, l.relayed = nil, !l.relayed
	l.c.m.later(l.c.task.Wake)
}

func (l *listening) deliver(s *Session, m wire.Message) { l.c.front.Notify(s, l.withSender(s, m)) }

// withSender gives the client's own notification the process id that the client was told at its login. The relay has
// already seen to those that it passes on.
func (l *listening) withSender(s *Session, m wire.Message) wire.Message {
	switch pid, _, _ := decodeNotification(m); {
	case s == nil:
		return m
	case pid == s.Server.PID:
		return withPID(m, l.c.ID)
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
