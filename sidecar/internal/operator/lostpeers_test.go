package operator

import (
	"strings"
	"testing"
	"time"

	"ringside/cache"
	"ringside/membership"
	"ringside/sidecar/admin"
)

func TestTheStatusOfASidecarThatHasLostPeers(t *testing.T) {
	const alive, left, dead = membership.Alive, membership.Left, membership.Dead
	now := time.Now()
	for name, c := range map[string]struct {
		a2, a3   membership.State
		since    time.Duration
		silent   []string
		problems int
		cutOff   bool
	}{
		"both have left":       {left, left, 0, nil, 1, false},
		"one is dead":          {alive, dead, time.Minute, nil, 1, false},
		"one has just died":    {alive, dead, time.Second, nil, 2, false},
		"silent and then dead": {alive, dead, time.Second, []string{"a3"}, 2, false},
		"both are dead":        {dead, dead, time.Minute, nil, 1, true},
		"one silent, one dead": {alive, dead, time.Minute, []string{"a2"}, 2, true},
	} {
		var own sidecarReport
		own.add(admin.Problem{Kind: admin.ShardDown, Subject: "s1"})
		v := clusterView{self: "a1", reports: map[string]sidecarReport{"a1": own}, silent: c.silent}
		v.noteDead([]membership.Member{
			{Name: "a1", Self: true}, {Name: "a2", State: c.a2, Since: now}, {Name: "a3", State: c.a3, Since: now},
		}, nil, now.Add(c.since))
		got := v.status().Problems
		if len(got) != c.problems || strings.Contains(got[0].Cure, "a1 seems cut off") != c.cutOff {
			t.Errorf("%s: %v", name, got)
		}
	}
}

// Guards that a killed sidecar is only a warning, and that one which may still have clients stays a problem.
func TestASilentSidecarIsAProblemUnlessItHasEnded(t *testing.T) {
	self, peer := cache.Onlooker{Process: "boot1"}, cache.Onlooker{Process: "boot2", Idle: 30 * time.Second}
	for name, c := range map[string]struct {
		onlookers []cache.Onlooker
		ended     bool
	}{
		"killed":                {[]cache.Onlooker{self}, true},
		"frozen, or cut off":    {[]cache.Onlooker{self, peer}, false},
		"no server gave a list": {nil, false},
	} {
		for state, silent := range map[membership.State][]string{membership.Alive: {"a2"}, membership.Dead: nil} {
			now := time.Now()
			v := clusterView{self: "a1", reports: map[string]sidecarReport{"a1": {}}, silent: silent}
			v.noteDead([]membership.Member{
				{Name: "a1", Self: true, Meta: membership.Meta{Boot: "boot1"}},
				{Name: "a2", State: state, Since: now, Meta: membership.Meta{Boot: "boot2"}},
			}, c.onlookers, now)
			got := v.status()
			if len(got.Problems)+len(got.Warnings) != 1 || (len(got.Warnings) == 1) != c.ended {
				t.Errorf("%s, %v: %+v", name, state, got)
			}
		}
	}
}
