package proxy

import (
	"slices"
	"testing"

	"ringside/internal/rig"
)

func TestSubscriptionsTakeEffectBeforeEarlierOnesAreConfirmed(t *testing.T) {
	t.Parallel()
	m := withDatabases(t, map[int]string{1: "c1", 2: "c2"})
	w, leaver, publisher := m.listening("SUBSCRIBE old"), m.listening("SUBSCRIBE gone"), m.dial()
	publisher.want("PUBLISH other x", ":0\r\n")
	_, other := m.publishing()
	slow := m.caches[m.holder.Current().CacheIndex(other)]
	if err := slow.Pause(); err != nil {
		t.Fatal(err)
	}

	w.send("SUBSCRIBE a", "SUBSCRIBE b", "UNSUBSCRIBE a", "SUBSCRIBE c", "UNSUBSCRIBE c", "SUBSCRIBE c d", "PING")
	rig.Await(t, "counted", func() bool { return publisher.do("PUBLISH d 0") == ":1\r\n" })
	publisher.wantAll("PUBLISH c 1", ":1\r\n", "PUBLISH a 2", ":0\r\n", "PUBLISH b 3", ":1\r\n",
		"PUBLISH old 4", ":1\r\n")
	leaver.send("UNSUBSCRIBE gone", "GET key") // GET is no command for a subscriber

	if err := slow.Resume(); err != nil {
		t.Fatal(err)
	}
	w.expect(event(2, "subscribe", "a", ":2"), event(2, "subscribe", "b", ":3"), event(2, "unsubscribe", "a", ":2"),
		event(2, "subscribe", "c", ":3"), event(2, "unsubscribe", "c", ":2"), event(2, "subscribe", "c", ":3"),
		event(2, "subscribe", "d", ":4"), event(2, "message", "d", "0"), event(2, "message", "c", "1"),
		event(2, "message", "b", "3"), event(2, "message", "old", "4"), event(2, "pong", ""))
	publisher.want("PUBLISH c 5", ":1\r\n")
	w.expectOnly(event(2, "message", "c", "5"))
	leaver.expect(event(2, "unsubscribe", "gone", ":0"), "$-1\r\n")
}

func TestMessagesWaitForTheReplyToTheirSubscription(t *testing.T) {
	stays, early, late, leaves := &topic{name: "s"}, &topic{name: "e"}, &topic{name: "l"}, &topic{name: "u"}
	for _, c := range []struct {
		name     string
		messages []*topic
		want     []string // what is sent at once, and then after each of the three replies
	}{
		{"other topics do not wait", []*topic{stays, leaves}, []string{"su", "", "", ""}},
		{"each follows its reply", []*topic{early, late}, []string{"", "e", "", "l"}},
		{"the order is kept", []*topic{early, stays, leaves, late, early}, []string{"", "esu", "", "le"}},
		{"none follows its UNSUBSCRIBE", []*topic{late, leaves}, []string{"", "u", "", "l"}},
	} {
		owed := confirmations{
			queue: []*confirmation{{}, {}, {}}, sent: 10,
			addedAt: map[*topic]int{early: 11, late: 13}, removedAt: map[*topic]int{leaves: 12},
		}
		got := []string{""}
		for _, of := range c.messages {
			if !owed.hold(of, of.name[0], nil) {
				got[0] += of.name
			}
		}
		for _, reply := range owed.queue {
			got = append(got, string(reply.messages))
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}
