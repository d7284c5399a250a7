package proxy

import (
	"fmt"
	"testing"
	"testing/synctest"

	"ringside/resp"
)

func samplingWorker() *worker { return &worker{hot: newSampler(), commands: newCommands()} }

func TestSamplesTellReadsFromWrites(t *testing.T) {
	type uses struct{ get, read, write bool }
	for name, want := range map[string]uses{
		"get": {get: true, read: true}, "mget": {read: true}, "hget": {read: true}, "eval_ro": {read: true},
		"set": {write: true}, "del": {write: true}, "getex": {write: true}, "eval": {write: true},
		"watch": {}, "a Reader's": {read: true},
	} {
		w := samplingWorker()
		var c *command
		if info := resp.Lookup([]byte(name)); info != nil {
			c = w.commands.list[info.Index]
		}
		for range sampledOneIn {
			w.sample(c, []byte("k"))
		}
		h := (&Server{workers: []*worker{w}}).HotKeys(1)[0]
		if u := UsesOf(h); (uses{u.Gets == h.Rate, u.Reads == h.Rate, u.Writes == h.Rate}) != want {
			t.Errorf("%s: %+v", name, u)
		}
	}
}

// One key among many is found, and its share is right; what is not sampled costs nothing, and what is does not allocate for a key that is known.
func TestHotKeysAreSampled(t *testing.T) { synctest.Test(t, hotKeysAreSampled) }

func hotKeysAreSampled(t *testing.T) {
	w := samplingWorker()
	keys := make([][]byte, 5000)
	for i := range keys {
		keys[i] = fmt.Append(nil, "key:", i)
	}
	const n = 400_000
	for i := range n {
		if i%4 == 0 { // a pattern that a fixed interval would see always, or never
			w.sample(nil, []byte("hot"))
		} else {
			w.sample(nil, keys[i%len(keys)])
		}
	}
	s := &Server{workers: []*worker{w}}
	top := s.HotKeys(3)
	if len(top) != 3 || top[0].Key != "hot" {
		t.Fatalf("%+v", top)
	}
	// Virtual time has not moved, so the rates are as if of one second.
	if got := top[0].AtLeast / n; got < 0.2 || got > 0.3 {
		t.Errorf("its share is %.3f, want 0.25", got)
	}
	hot := []byte("hot")
	if allocations := testing.AllocsPerRun(1000, func() { w.sample(nil, hot) }); allocations != 0 {
		t.Errorf("%v allocations", allocations)
	}
}

func BenchmarkSample(b *testing.B) {
	w := samplingWorker()
	key := []byte("user:42")
	for b.Loop() {
		w.sample(nil, key)
	}
}
