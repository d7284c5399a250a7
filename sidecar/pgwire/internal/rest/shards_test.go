package rest

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/sidecar/topology"
)

// fakeLoop runs everything at once, by a clock that the test sets.
type fakeLoop struct{ now time.Time }

func (l *fakeLoop) Now() time.Time              { return l.now }
func (l *fakeLoop) Go(fn func(context.Context)) { fn(context.Background()) }

func (l *fakeLoop) Submit(fn func()) bool {
	fn()
	return true
}

func twoShards(t *testing.T, overrides ...topology.Override) *topology.Topology {
	t.Helper()
	first, err := topology.Bootstrap(
		[]topology.Cache{{Name: "c1", Addr: "127.0.0.1:1", Weight: 1}},
		[]topology.Shard{
			{Name: "s1", DSN: "postgres://127.0.0.1:1/a", Weight: 1, MaxConnections: 8},
			{Name: "s2", DSN: "postgres://127.0.0.1:1/b", Weight: 1, MaxConnections: 8},
		})
	rig.Must(t, err)
	content := first.Content()
	content.Overrides = overrides
	next, err := topology.New(content)
	rig.Must(t, err)
	return next
}

func TestANameChangesWithWhatTheShardOwns(t *testing.T) {
	plain := twoShards(t)
	if nameOf(plain, "s1") == nameOf(plain, "s2") {
		t.Error("two shards have one name")
	}
	changes := 0
	for _, shard := range []string{"s1", "s2"} {
		pinned := twoShards(t, topology.Override{ShardKey: "acme", Shard: shard})
		first, second := nameOf(pinned, "s1") != nameOf(plain, "s1"), nameOf(pinned, "s2") != nameOf(plain, "s2")
		if first != second {
			t.Errorf("a pin to %s changes the name of one shard only", shard)
		}
		if first {
			changes++
		}
	}
	if changes != 1 {
		t.Errorf("%d pins change the names, want only the one that moves the key", changes)
	}
}

func TestAShardThatDoesNotRestIsAskedLessAndLess(t *testing.T) {
	layout, loop, began := twoShards(t), &fakeLoop{}, time.Time{}
	var asked []time.Duration
	answer, failure := "", errors.New("the shard is down")
	shards := NewShards(loop, func(context.Context, string, string) ([]byte, error) {
		asked = append(asked, loop.now.Sub(began))
		return []byte(answer), failure
	}, slog.New(slog.DiscardHandler))
	serveUntil := func(end time.Duration) (fence *Fence) {
		for ; loop.now.Sub(began) < end; loop.now = loop.now.Add(50 * time.Millisecond) {
			fence = shards.Fence(layout, "s1")
		}
		return fence
	}
	wantAsked := func(milliseconds ...time.Duration) {
		t.Helper()
		for i := range milliseconds {
			milliseconds[i] *= time.Millisecond
		}
		if !slices.Equal(asked, milliseconds) {
			t.Errorf("the shard was asked at %v, want %v", asked, milliseconds)
		}
		asked = nil
	}

	serveUntil(4 * time.Second)
	answer, failure = nameOf(layout, "s2"), nil
	if serveUntil(13*time.Second) != nil {
		t.Error("another name has given a fence")
	}
	wantAsked(0, 250, 750, 1750, 3750, 7750, 12750)

	answer = nameOf(layout, "s1")
	fence := serveUntil(time.Minute)
	if fence == nil {
		t.Fatal("a shard at rest gives no fence")
	}
	wantAsked(17750)

	answer = ""
	shards.ended("s1", fence)
	if serveUntil(61*time.Second) != nil {
		t.Error("the fence outlasts the rest")
	}
	wantAsked(60000, 60500)
}
