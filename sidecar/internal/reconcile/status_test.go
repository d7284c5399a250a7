package reconcile

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"ringside/cache"
	"ringside/sidecar/topology"
)

// replyError is an error reply from a server.
type replyError string

func (e replyError) Error() string { return string(e) }
func (replyError) RedisError()     {}

// Guards P9: only a server that is gone, or silent for longer than a script would keep it, loses its plain keys.
func TestWhenAServerIsDead(t *testing.T) {
	probes := map[rune]probe{ // one probe per second
		'w': {},
		's': {err: context.DeadlineExceeded},
		'b': {err: replyError("BUSY Redis is busy running a script")},
		'l': {err: replyError("LOADING Redis is loading the dataset in memory")},
		'o': {health: cache.Health{Refuses: "OOM"}},
		'r': {health: cache.Health{Refuses: "READONLY"}},
		'x': {err: errors.New("connection refused")},
	}
	top := topologyOf(t, serversInEachState...)
	for history, want := range map[string]bool{
		"wxxx": true, "wx": false, "wrrr": true,
		"wssssss": false, "wsssssss": true,
		"wsssssbbbb": false, "wsssssbssss": false,
		"wxxxlll": false, "w" + strings.Repeat("o", 30): false,
	} {
		r, now := &record{downAfter: 2 * time.Second, lastHealthy: t0}, t0
		for _, letter := range history {
			p := probes[letter]
			now = now.Add(time.Second)
			p.health.RunID, p.due, p.began, p.ended = "r1", now, now, now
			r.update(p, true)
		}
		if got := r.status(now).gone(top, &top.Caches[top.CacheIndex("act")]); got != want {
			t.Errorf("%s: dead %v", history, got)
		}
	}
}

// Guards P3; see trust.go.
func TestWhenDataMayHaveBeenReplaced(t *testing.T) {
	recorded, unrecorded := topology.Cache{RunID: "p", Gen: 1, ReplID: "a"}, topology.Cache{RunID: "p", Gen: 1}
	nextGen := topology.Cache{RunID: "p", Gen: 2}
	a, b := cache.Facts{RunID: "p", ReplID: "a"}, cache.Facts{RunID: "p", ReplID: "b"}
	replica := cache.Facts{RunID: "p", ReplID: "a", Replica: true}
	type step struct {
		server topology.Cache
		facts  cache.Facts
		want   dataVerdict
	}
	for name, steps := range map[string][]step{
		"nothing happens":               {{recorded, a, dataSound}, {recorded, a, dataSound}},
		"a resync before the first one": {{recorded, b, dataReplaced}},
		"a replica":                     {{recorded, a, dataSound}, {recorded, replica, dataReplaced}, {recorded, b, dataReplaced}},
		"another process":               {{recorded, cache.Facts{RunID: "q", ReplID: "b"}, dataUnknown}},
		"format 1":                      {{unrecorded, a, dataSound}, {unrecorded, b, dataReplaced}, {nextGen, b, dataSound}},
		"format 1, met as a replica":    {{unrecorded, replica, dataReplaced}, {unrecorded, a, dataReplaced}},
	} {
		var base baseline
		for i, l := range steps {
			if got := base.checkData(&l.server, l.facts); got != l.want {
				t.Errorf("%s, probe %d: %d", name, i, got)
			}
		}
	}
}
