package membership

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"slices"
	"testing"
	"time"
)

// answering starts a node that answers topic 1 with its name and the question, and no other topic.
func answering(t *testing.T, name string, opts ...option) *node {
	t.Helper()
	n := prepare(t, name, opts...)
	n.cb.Answer = func(topic byte, question []byte) []byte {
		if topic != 1 {
			return nil
		}
		return append([]byte(name), question...)
	}
	<-n.run().Ready()
	return n
}

func TestQuery(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		a := answering(t, "a")
		b, c := answering(t, "b", seeds(a.Addr())), answering(t, "c", seeds(a.Addr()))
		stopTogether(t, []*node{a, b, c})
		ask := func(topic byte, question []byte, within time.Duration) map[string][]byte {
			ctx, cancel := context.WithTimeout(t.Context(), within)
			defer cancel()
			return a.Query(ctx, []string{"a", "b", "b", "c", "unknown"}, topic, question)
		}
		large := bytes.Repeat([]byte("?"), MaxQueryBody-1)
		want := map[string][]byte{"b": append([]byte("b"), large...), "c": append([]byte("c"), large...)}
		whole(t, []*node{a, b, c}, "at first")
		if got := ask(1, large, 5*time.Second); !maps.EqualFunc(got, want, bytes.Equal) {
			t.Errorf("the answers of %v are not those of both peers", slices.Collect(maps.Keys(got)))
		}
		if got := ask(2, nil, 100*time.Millisecond); len(got) != 0 {
			t.Errorf("an unknown topic is answered by %v", slices.Collect(maps.Keys(got)))
		}
		if got := ask(1, append(large, '?'), 100*time.Millisecond); len(got) != 0 {
			t.Errorf("an answer that is too long arrives from %v", slices.Collect(maps.Keys(got)))
		}

		// The query ends by itself, although gossip may still hold the dead peer alive.
		c.crash()
		if got := ask(1, []byte("?"), time.Hour); len(got) != 1 || string(got["b"]) != "b?" {
			t.Errorf("b does not answer alone: %q", got)
		}
		a.Gossip.mu.Lock()
		defer a.Gossip.mu.Unlock()
		if n := len(a.queries.open); n != 0 {
			t.Errorf("%d queries are left open", n)
		}
	})
}

// Guards that a packet topic needs no connection, and survives the loss of packets in either direction.
func TestQueryByPackets(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		a := answering(t, "a")
		b := prepare(t, "b", seeds(a.Addr()))
		b.cb.Answer = func(_ byte, question []byte) []byte { return bytes.Repeat(question, 2) }
		<-b.run().Ready()
		stopTogether(t, []*node{a, b})
		whole(t, []*node{a, b}, "at first")
		for _, c := range []struct {
			what      string
			size      int
			cut       *node // for the first two packets
			wantDials int32
		}{
			{what: "no loss", size: 10},
			{what: "lost questions", size: 10, cut: a},
			{what: "lost answers", size: 10, cut: b},
			{what: "a long answer", size: maxPacket / 2, wantDials: 1},
			{what: "a long question", size: maxPacket, wantDials: 2},
		} {
			if c.cut != nil {
				c.cut.net.cut.Store(true)
				time.AfterFunc(resendEvery*3/2, func() { c.cut.net.cut.Store(false) })
			}
			before := a.net.dials.Load() + b.net.dials.Load()
			ctx, cancel := context.WithTimeout(t.Context(), 3*resendEvery)
			got := a.Query(ctx, []string{"b"}, firstPacketTopic, make([]byte, c.size))
			cancel()
			if dials := a.net.dials.Load() + b.net.dials.Load() - before; len(got["b"]) != 2*c.size || dials != c.wantDials {
				t.Errorf("%s: an answer of %d bytes, over %d connections", c.what, len(got["b"]), dials)
			}
		}
	})
}

func TestQueryMessages(t *testing.T) {
	from := record{Name: "a", Boot: "b", Seq: 1}
	for _, kind := range []byte{kindQuery, kindAnswer} {
		encoded := encodeQuery(kind, from, 1<<63+5, 7, []byte("body"))
		m, err := decodeMessage(encoded)
		if err != nil || m.kind != kind || m.records[0].Name != "a" || m.id != 1<<63+5 || m.topic != 7 || string(m.body) != "body" {
			t.Errorf("kind %d is read as %+v, %v", kind, m, err)
		}
		for n := range len(encoded) - len("body") {
			if _, err := decodeMessage(encoded[:n]); !errors.Is(err, errMessage) {
				t.Errorf("kind %d, cut to %d bytes: %v", kind, n, err)
			}
		}
		if _, err := decodeMessage(encodeQuery(kind, from, 1, 1, make([]byte, MaxQueryBody+1))); !errors.Is(err, errTooLong) {
			t.Errorf("kind %d, too long: %v", kind, err)
		}
	}
}
