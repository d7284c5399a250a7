package operator

import (
	"fmt"
	"strings"
	"testing"

	"ringside/sidecar/handover"
	"ringside/sidecar/internal/reconcile"
	"ringside/sidecar/topology"
)

// Guards P9: a change of an address loses plain keys only with --lose-keys.
func TestWhichChangesOfAnAddressAreRefused(t *testing.T) {
	type found = handover.Prospect
	successor, earlier := found{Lineage: handover.Successor}, found{Lineage: handover.Earlier}
	for name, c := range map[string]struct {
		change           addrChange
		neverMet         bool
		refusal, warning string
	}{
		"a promoted replica":       {change: addrChange{found: successor, keep: true}},
		"the same process":         {change: addrChange{found: found{Lineage: handover.SameProcess}, serving: true, keep: true}},
		"two primaries":            {change: addrChange{found: successor, serving: true}, refusal: "latest writes"},
		"an empty one, too early":  {change: addrChange{serving: true}, refusal: "drain c1"},
		"an empty one":             {change: addrChange{keep: true}, refusal: "none of the keys"},
		"an empty one, disposable": {},
		"a mistyped first address": {change: addrChange{keep: true}, neverMet: true},
		"a backup":                 {change: addrChange{found: earlier, keep: true}, refusal: "earlier state"},
		"a backup, with consent":   {change: addrChange{found: earlier, keep: true, serving: true, loseKeys: true}},
		"unknown keys":             {change: addrChange{found: found{NeedsClaim: true}}, refusal: "cache claim c1"},
		"unknown keys, with consent": {
			change: addrChange{found: found{NeedsClaim: true}, loseKeys: true}, warning: "cache claim c1"},
	} {
		if c.change.server = (&topology.Cache{Name: "c1", Gen: 1}); c.neverMet {
			c.change.server.Gen = 0
		}
		warning, err := c.change.check()
		if (err != nil) != (c.refusal != "") || !strings.Contains(fmt.Sprint(err), c.refusal) ||
			(warning != "") != (c.warning != "") || !strings.Contains(warning, c.warning) {
			t.Errorf("%s: warning %q, error %v", name, warning, err)
		}
	}
}

func TestSentinelFindings(t *testing.T) {
	type report = reconcile.SentinelReport
	one := []string{"s1"}
	for name, c := range map[string]struct {
		report           report
		problem, warning string
	}{
		"none are configured": {},
		"all agree":           {report: report{Listed: 3}},
		"one is down": {report: report{Listed: 3, Silent: one},
			warning: "cache server c1 has Sentinels that do not answer: s1"},
		"all are down": {report: report{Listed: 1, Silent: one}, problem: "cache server c1 has no Sentinel that answers"},
		"one lags": {report: report{Listed: 3, Dissent: one},
			warning: "cache server c1 has Sentinels that name another primary: the cluster uses a, but s1"},
		"not followed": {report: report{Listed: 1, Dissent: one, Refused: "b", Obstacle: "it is a replica"},
			problem: "cache server c1 does not follow its Sentinels: the cluster uses a, but s1. The server at b is not taken"},
	} {
		f := sentinelFindings(&topology.Cache{Name: "c1", Addr: "a"}, c.report)
		wantProblems(t, name, f.Problems, c.problem)
		wantProblems(t, name, f.Warnings, c.warning)
	}
}
