package proxy

import (
	"fmt"
	"testing"

	"ringside/internal/rig"
	"ringside/sidecar/topology"
)

func TestParseNotification(t *testing.T) {
	for message, want := range map[[2]string]string{
		{"__keyspace@0__:a__:b", "set"}: "0 a__:b set",
		{"__keyevent@15__:del", "k"}:    "15 k del",
		{"__keyspace@1__:", "set"}:      "1  set",
		{"__keyspace@16__:k", "set"}:    "",
		{"__keyspace@-1__:k", "set"}:    "",
		{"__keyspace@0", "set"}:         "",
		{"news", "set"}:                 "",
	} {
		got := ""
		if n, ok := parseNotification([]byte(message[0]), []byte(message[1])); ok {
			got = fmt.Sprintf("%d %s %s", n.db, n.key, n.event)
		}
		if got != want {
			t.Errorf("%q: %q, want %q", message, got, want)
		}
	}
}

// notify has all servers send these classes of keyspace notifications.
func (m *motion) notify(classes string) {
	for _, direct := range m.direct {
		direct.want("CONFIG SET notify-keyspace-events "+classes, replyOK)
	}
}

func keyEvent(db int, name, key string) string {
	return event(2, "pmessage", "__keyevent*", fmt.Sprintf("__keyevent@%d__:%s", db, name), key)
}

func TestNotificationsComeOnceFromAllServers(t *testing.T) {
	t.Parallel()
	for _, m := range []*motion{inMotion(t, 2, nil), withDatabases(t, nil)} {
		m.notify("KEA")
		expiries, all := m.listening("SUBSCRIBE __keyevent@0__:expired"), m.listening("PSUBSCRIBE *")
		own := m.listening("SUBSCRIBE __keyspace@0__:rs:x __keyevent@0__:del")
		for _, direct := range m.direct {
			direct.wantAll("SET rs:x 1", replyOK, "DEL rs:x", ":1\r\n")
		}
		own.expectOnly()
		all.expectOnly()
		w := m.dial()
		var want []string
		for i := range 20 {
			key := fmt.Sprint("key", i)
			w.want("SET "+key+" v PX 1", replyOK)
			want = append(want, event(2, "message", "__keyevent@0__:expired", key))
		}
		expiries.expectAnyOrder(want...)
		for i := range 4 { // as the tests of applications do
			w.want(fmt.Sprint("PUBLISH __keyevent@0__:expired key", i), ":2\r\n")
			expiries.expectOnly(want[i])
		}
	}
}

func TestReservedNamesAreNotifiedInOtherDatabases(t *testing.T) {
	t.Parallel()
	m := withDatabases(t, map[int]string{1: "c2"})
	m.notify("EA")
	listener := m.listening("PSUBSCRIBE __keyevent*")
	m.in(1).want("SET rs:mine v", replyOK)
	m.directIn("c1", 1).want("SET leftover v", replyOK)
	listener.expectOnly(keyEvent(1, "set", "rs:mine"))
}

// The markers never say handed here, so the worker knows of the switch by the announcements alone.
func TestCopiesAndPurgesAreNotNotified(t *testing.T) {
	t.Parallel()
	for db := range 2 {
		m := withDatabases(t, map[int]string{1: "c1"})
		m.notify("EA")
		listener, key := m.listening("PSUBSCRIBE __keyevent*"), m.keyOn("c1", 0)
		source, owner := m.directIn("c1", db), m.directIn("c2", db)
		if db == 0 {
			m.drain("c1")
		} else {
			m.follow(m.holder.Current().MoveDatabase(1, "c2"))
		}
		both := func() {
			source.do("SET " + key + " v")
			source.do("DEL " + key)
			owner.do("INCR " + key)
		}
		ofSource := []string{keyEvent(db, "set", key), keyEvent(db, "del", key)}
		m.step(topology.Open)
		m.rollCall(topology.Held)
		both()
		listener.expectOnly(ofSource...)

		m.step(topology.Held)
		m.announce("c2", topology.Handed)
		m.announce("c1", topology.Handed)
		both()
		listener.expectOnly(keyEvent(db, "incrby", key))

		m.announce("c2", topology.Cancelled)
		owner.do("DEL " + key)
		listener.expectOnly()
	}
}

func TestWithoutAnAnnouncementNotificationsFollowTheMarker(t *testing.T) {
	t.Parallel()
	m := withDatabases(t, nil)
	m.notify("EA")
	listener, key := m.listening("PSUBSCRIBE __keyevent*"), m.keyOn("c1", 0)
	m.drain("c1")
	m.step(topology.Handed)
	m.allHanded()
	for range 2 {
		listener.expectOnly()
		m.direct[0].do("SET " + key + " v")
		m.direct[1].do("INCR " + key)
		listener.expectOnly(keyEvent(0, "incrby", key))
		if now := m.holder.Current(); len(now.Handovers) > 0 {
			m.follow(topology.Finish(now, []topology.Handover{m.h}, true))
		}
	}
}

// allHanded waits until all loops have heard that the keys are handed.
func (m *motion) allHanded() {
	rig.Await(m.t, "handed", func() bool {
		for _, step := range onLoops(m.server, func(w *worker) topology.Step { return w.change.gate.handovers[0].step }) {
			if step != topology.Handed {
				return false
			}
		}
		return true
	})
}

func TestFormat1DoesNotNotifyTheCarryingOfKeys(t *testing.T) {
	t.Parallel()
	m := inMotion(t, 2, nil)
	m.notify("EA")
	listener, w, key := m.listening("PSUBSCRIBE __keyevent*"), m.dial(), m.keyOn("c1", 0)
	m.drain("c1")
	m.step(topology.Open)
	m.rollCall(topology.Held)
	w.wantAll("INCR "+key, ":1\r\n", "DEL "+key, ":1\r\n", "INCR "+key, ":1\r\n")
	listener.expectOnly(keyEvent(0, "incrby", key), keyEvent(0, "del", key), keyEvent(0, "incrby", key))
	m.step(topology.Handed)
	m.allHanded()
	w.wantAll("INCR "+key, ":2\r\n", "DEL "+key, ":1\r\n")
	listener.expectOnly(keyEvent(0, "incrby", key), keyEvent(0, "del", key))
}
