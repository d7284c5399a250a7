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
