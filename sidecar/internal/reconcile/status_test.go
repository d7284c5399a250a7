package reconcile

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"ringside/cache"
	"ringside/internal/wait"
)

// replayProbes applies a history of probes to r, and returns when the next one is due. Each letter is one probe:
//
//	w  succeeds
//	n  succeeds, with a new process
//	f  fails at once
//	h  hangs until its timeout
//	l  like h, but this machine was late
//	s  like h, and on time, but this process did not run meanwhile
//	o  the server refuses writes because it is out of memory
//	O  like o, with a process that the topology does not name
func replayProbes(r *record, history string, rows bool) (now time.Time) {
	now = t0
	r.downAfter, r.lastHealthy = 800*time.Millisecond, now
	for _, letter := range history {
		p := probe{due: now, began: now, ended: now.Add(time.Millisecond), health: cache.Health{RunID: "r1"}}
		p.server.RunID = "r1"
		switch letter {
		case 'O':
			p.health = cache.Health{RunID: "r2", Refuses: "OOM"}
		case 'n':
			p.health.RunID = "r2"
		case 'f':
			p.health, p.err = cache.Health{}, errors.New("refused")
		case 'h':
			p.health, p.err, p.ended = cache.Health{}, errors.New("timeout"), now.Add(r.probeTimeout())
		case 'l':
			p.health, p.err, p.ended = cache.Health{}, errors.New("timeout"), now.Add(r.probeTimeout()+wait.Tolerance+1)
		case 's':
			p.health, p.err, p.ended = cache.Health{}, errors.New("timeout"), now.Add(r.probeTimeout())
			p.stalled = r.probeTimeout()
		case 'o':
			p.health.Refuses = "OOM"
		}
		r.update(p, rows)
		now = p.began.Add(max(r.interval(p.ended), p.ended.Sub(p.began)))
	}
	return now
}

func TestVotesFollowFromProbes(t *testing.T) {
	for _, test := range []struct {
		history string
		rows    bool
		against bool
		healthy bool
	}{
		{"", true, false, false},
		{"w", true, false, true},
		{"f", true, false, false},
		{"ff", true, false, false},
		{"fff", true, true, false},
		{"wff", true, false, false},
		{"wfff", true, true, false},
		{"wffwff", true, false, false},
		{"wfffw", true, false, true},
		{"wh", true, false, false},
		{"wlllllf", true, false, false}, // one failure is not enough, however long ago the last success was
		{"whh", true, true, false},      // silent for too long
		{"wlll", true, false, false},    // this machine is slow, which says nothing about the server
		{"wsss", true, false, false},
		{"wffl", true, false, false},
		{"wfffl", true, true, false},
		{"wooo", true, false, false}, // full for a moment
		{"w" + strings.Repeat("o", 26), true, true, false},
		{"wooo", false, false, true},
		{"wfff" + strings.Repeat("O", 26), true, false, true}, // no memory can be freed on it before it is admitted
		{"wn", true, false, true},
	} {
		r := &record{}
		now := replayProbes(r, test.history, test.rows)
		d := r.status(now)
		if d.against != test.against || d.HealthyFor > 0 != test.healthy {
			t.Errorf("%q: %+v", test.history, d)
		}
	}
	r := &record{}
	if now := replayProbes(r, "wwww", true); r.status(now).HealthyFor != 4*ProbeInterval-time.Millisecond {
		t.Errorf("healthy for %v", r.status(now).HealthyFor)
	}
	if now := replayProbes(r, "wwwn", true); r.status(now).HealthyFor > ProbeInterval || r.runID != "r2" {
		t.Errorf("another process is healthy for as long as the one before: %+v", r.status(now))
	}
	replayProbes(r, "w"+string(slices.Repeat([]byte("h"), 20)), true)
	if r.interval(t0.Add(time.Hour)) != slowProbeInterval || r.fault != "timeout" {
		t.Errorf("after a long time: %+v", r)
	}
}

func TestFaultOf(t *testing.T) {
	for _, test := range []struct {
		h    cache.Health
		err  error
		rows bool
		want string
	}{
		{cache.Health{}, nil, true, ""},
		{cache.Health{}, errors.New("gone"), false, "gone"},
		{cache.Health{Refuses: "READONLY"}, nil, false, "it is a replica"},
		{cache.Health{Refuses: "MISCONF"}, nil, true, "it refuses writes (MISCONF)"},
		{cache.Health{Refuses: "MISCONF"}, nil, false, ""},
	} {
		if got := faultOf(test.h, test.err, test.rows); got != test.want {
			t.Errorf("%+v, %v: %q, want %q", test.h, test.err, got, test.want)
		}
	}
}

// replyError is an error reply from a server.
type replyError string

func (e replyError) Error() string { return string(e) }
func (replyError) RedisError()     {}

// Guards P9: only a server that is gone, or silent for longer than a script would keep it, loses its plain keys.
func TestWhenAServerIsDead(t *testing.T) {
	probes := map[rune]probe{ // one probe per second
		'w': {},
		's': {err: context.DeadlineExceeded},
		'p': {err: context.DeadlineExceeded}, // after this sidecar has paused for a minute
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
		"wpssssss": false, "wpsssssss": true, "wssspsss": false,
		"wxxxlll": false, "w" + strings.Repeat("o", 30): false,
	} {
		r, now := &record{downAfter: 2 * time.Second, lastHealthy: t0}, t0
		for _, letter := range history {
			p := probes[letter]
			now = now.Add(time.Second)
			p.health.RunID, p.due, p.began, p.ended = "r1", now, now, now
			if letter == 'p' {
				now = now.Add(time.Minute)
				p.began, p.ended = now, now
			}
			r.update(p, true)
		}
		if got := r.status(now).gone(top, &top.Caches[top.CacheIndex("act")]); got != want {
			t.Errorf("%s: dead %v", history, got)
		}
	}
}
