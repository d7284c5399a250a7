package schema

import (
	"runtime"
	"testing"
	"weak"
)

// Promise P6.
func TestOnlyTheSnapshotOfAForgottenShardIsFreed(t *testing.T) {
	w := &Watcher{Shards: &fakeShard{}}
	snapshots := map[string]weak.Pointer[Snapshot]{}
	for _, shard := range []string{"s1", "s2"} {
		snapshot, err := w.Refresh(t.Context(), shard)
		if err != nil {
			t.Fatal(err)
		}
		snapshots[shard] = weak.Make(snapshot)
	}
	w.Forget("s2")
	runtime.GC()
	for shard, want := range map[string]bool{"s1": true, "s2": false} {
		if kept := snapshots[shard].Value() != nil; kept != want {
			t.Errorf("%s: kept is %v", shard, kept)
		}
	}
	runtime.KeepAlive(w)
}
