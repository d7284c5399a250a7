package operator

import (
	"strings"
	"testing"
	"time"

	"ringside/cache"
	"ringside/membership"
)

func TestSidecarsOutsideOfGossipAreReported(t *testing.T) {
	now := time.Now()
	long := now.Add(-time.Hour)
	type scene struct {
		self, peer membership.Member
		watcher    cache.Onlooker
	}
	for name, test := range map[string]struct {
		change   func(s *scene)
		reported bool
	}{
		"it has left long ago":   {func(*scene) {}, true},
		"it was never a member":  {func(s *scene) { s.peer = membership.Member{State: membership.Alive} }, true},
		"it is a member":         {func(s *scene) { s.peer.State = membership.Alive }, false},
		"it is stopping":         {func(s *scene) { s.peer.Since = now }, false},
		"it is starting":         {func(s *scene) { s.watcher.Age = time.Second }, false},
		"this one is starting":   {func(s *scene) { s.self.Meta.Started = now }, false},
		"its host is gone":       {func(s *scene) { s.watcher.Idle = 30 * time.Second }, false},
		"it only looks":          {func(s *scene) { s.watcher.Uses = false }, false},
		"its id cannot be known": {func(s *scene) { s.watcher.OldOnly = true }, false},
	} {
		s := scene{
			self:    membership.Member{Self: true, Meta: membership.Meta{Boot: "aa", Started: long}},
			peer:    membership.Member{State: membership.Left, Since: long, Meta: membership.Meta{Boot: "bb"}},
			watcher: cache.Onlooker{Process: "bb22", Addr: "10.0.0.2:4711", Uses: true, Age: time.Hour},
		}
		test.change(&s)
		own := cache.Onlooker{Process: "aa11", Addr: "10.0.0.1:4711", Uses: true, Age: time.Hour}
		f := splitFindings([]cache.Onlooker{own, s.watcher, s.watcher}, []membership.Member{s.self, s.peer}, now)
		const want = "gossip does not reach 1 of the sidecars: they use the cache servers from 10.0.0.2, and"
		got := len(f.Warnings) == 1 && strings.HasPrefix(f.Warnings[0].Statement(), want)
		if got != test.reported || !got && len(f.Warnings) > 0 || len(f.Problems) > 0 {
			t.Errorf("%s: %+v", name, f)
		}
	}
}

func TestADeadSidecarThatUsesTheCacheServersIsAProblem(t *testing.T) {
	dead := []membership.Member{{Name: "a2", State: membership.Dead, Meta: membership.Meta{Boot: "bb"}}}
	for idle, want := range map[time.Duration]int{0: 1, 30 * time.Second: 0} {
		f := splitFindings([]cache.Onlooker{{Process: "bb22", Uses: true, Age: time.Hour, Idle: idle}}, dead, time.Now())
		if len(f.Problems) != want || len(f.Warnings) > 0 {
			t.Errorf("idle for %v: %+v", idle, f)
		}
	}
}
