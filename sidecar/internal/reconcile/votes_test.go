package reconcile

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"ringside/membership"
	"ringside/sidecar/topology"
)

// topologyOf returns a topology with the given cache servers.
func topologyOf(t *testing.T, states ...topology.Cache) *topology.Topology {
	t.Helper()
	top, err := topology.Bootstrap(nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	c := top.Content()
	for i, s := range states {
		s.Addr, s.Weight = fmt.Sprintf("h%d:1", i), 1
		c.Caches = append(c.Caches, s)
	}
	if top, err = topology.New(c); err != nil {
		t.Fatal(err)
	}
	return top
}

// serversInEachState has one cache server for each state that the decisions tell apart.
var serversInEachState = []topology.Cache{
	{Name: "act", State: topology.Active, RunID: "r1", Gen: 1},
	{Name: "down", State: topology.Down, Gen: 1},
	{Name: "drain", State: topology.Draining, RunID: "r3", Gen: 1},
	{Name: "drained", State: topology.Draining, Gen: 1},
	{Name: "join", State: topology.Joining},
	{Name: "new", State: topology.Active},
}

func TestOwnVotes(t *testing.T) {
	top := topologyOf(t, serversInEachState...)
	bad := Status{against: true}
	good, drain := Status{HealthyFor: time.Hour, RunID: "r1"}, Status{HealthyFor: time.Hour, RunID: "r3"}
	for _, test := range []struct {
		name     string
		statuses map[string]Status
		want     []string
	}{
		{"nothing was probed yet", nil, nil},
		{"all are healthy", map[string]Status{"act": good, "down": good, "drain": drain}, nil},
		{"one fails", map[string]Status{"act": bad, "down": good, "new": {HealthyFor: 1, RunID: "r9"}}, []string{"act"}},
		{"in order", map[string]Status{"new": bad, "act": bad, "drain": drain}, []string{"act", "new"}},
		{"a draining one has restarted",
			map[string]Status{"act": good, "drain": {HealthyFor: 1, RunID: "r2"}}, []string{"drain"}},
		{"it was down before it was drained", map[string]Status{"act": good, "drained": {HealthyFor: 1, RunID: "r2"}}, nil},
		{"an active one has restarted", map[string]Status{"act": {HealthyFor: 1, RunID: "r2"}}, nil},
		{"the address of one leads to another",
			map[string]Status{"act": {HealthyFor: 1, RunID: "r3"}, "drain": drain}, []string{"act"}},
		{"so does that of one that was never met", map[string]Status{"act": good, "new": good}, []string{"new"}},
		{"none can be reached", map[string]Status{"act": bad, "down": bad, "drain": bad, "new": bad}, nil},
		{"a failing one and nothing known of others", map[string]Status{"act": bad, "new": {}}, nil},
	} {
		if got := ownVotes(top, test.statuses); !slices.Equal(got, test.want) {
			t.Errorf("%s: %q, want %q", test.name, got, test.want)
		}
	}
	alone := topologyOf(t, topology.Cache{Name: "act", State: topology.Active, RunID: "r1"})
	if got := ownVotes(alone, map[string]Status{"act": bad}); !slices.Equal(got, []string{"act"}) {
		t.Errorf("the only server: %q", got)
	}
}

func TestIdle(t *testing.T) {
	in := func(states ...topology.Cache) *topology.Topology { return topologyOf(t, states...) }
	active := topology.Cache{Name: "c1", State: topology.Active, RunID: "r1", Gen: 1}
	with := func(state topology.State) topology.Cache {
		c := active
		c.State = state
		return c
	}
	second := topology.Cache{Name: "c2", State: topology.Active, RunID: "r1", Gen: 1}
	changing, err := topology.WeighCache(in(active, second), "c2", 3)
	if err != nil {
		t.Fatal(err)
	}
	healthy := map[string]Status{"c1": {HealthyFor: 1, RunID: "r1"}, "c2": {HealthyFor: 1, RunID: "r1"}}
	for _, test := range []struct {
		name     string
		top      *topology.Topology
		against  []string
		statuses map[string]Status
		want     bool
	}{
		{"all in use and healthy", in(active), nil, healthy, true},
		{"no server at all", in(), nil, nil, true},
		{"a sidecar votes against it", in(active), []string{"c1"}, healthy, false},
		{"never probed", in(active), nil, nil, false},
		{"not healthy", in(active), nil, map[string]Status{"c1": {RunID: "r1"}}, false},
		{"about to be voted against",
			in(active), nil, map[string]Status{"c1": {HealthyFor: 1, RunID: "r1", against: true}}, false},
		{"restarted", in(active), nil, map[string]Status{"c1": {HealthyFor: 1, RunID: "r2"}}, false},
		{"joining", in(with(topology.Joining)), nil, healthy, false},
		{"draining", in(with(topology.Draining)), nil, healthy, false},
		{"down", in(with(topology.Down)), nil, healthy, false},
		{"being handed over", changing, nil, healthy, false},
	} {
		tally := countVotes([]membership.Member{member("a", membership.Alive, 9, test.against...)}, t0, 1)
		if got := idle(test.top, &tally, test.statuses); got != test.want {
			t.Errorf("%s: %v", test.name, got)
		}
	}
}

func TestServersDueForAChange(t *testing.T) {
	top := topologyOf(t, serversInEachState...)
	against := func(names ...string) *Tally {
		tally := countVotes([]membership.Member{member("a", membership.Alive, 9, names...)}, t0, 1)
		return &tally
	}
	healthy := func(runID string, d time.Duration) Status { return Status{HealthyFor: d, RunID: runID} }
	all := map[string]Status{
		"act": healthy("r1", healthyToReturn), "down": healthy("r2", healthyToReturn),
		"drain": healthy("r3", healthyToReturn), "drained": healthy("r4", healthyToReturn),
		"join": healthy("r5", 1), "new": healthy("r9", 1),
	}
	aliased := map[string]Status{
		"act": healthy("r3", healthyToReturn), "down": healthy("r1", healthyToReturn),
		"join": healthy("r1", 1), "new": healthy("r1", 1),
	}
	restarted := map[string]Status{
		"act": healthy("r2", 1), "down": healthy("r2", healthyToReturn-1), "drain": healthy("r2", healthyToReturn),
		"new": {}, "join": {},
	}
	for _, test := range []struct {
		name                             string
		tally                            *Tally
		statuses                         map[string]Status
		failing, returning, newGen, join []string
	}{
		{"all are healthy", against(), all, nil, []string{"down"}, []string{"new"}, []string{"join"}},
		{"all fail",
			against("act", "down", "drain", "drained", "join", "new"), nil, []string{"act", "drain", "new"}, nil, nil, nil},
		{"others find them failing", against("down", "join", "new"), all, []string{"new"}, nil, nil, nil},
		{"restarted", against(), restarted, nil, nil, []string{"act"}, nil},
		{"addresses lead to others", against(), aliased, nil, nil, nil, nil},
		{"nothing is known", against(), nil, nil, nil, nil, nil},
	} {
		for _, check := range []struct {
			name      string
			got, want []string
		}{
			{"failing", failing(top, test.tally), test.failing},
			{"returning", returning(top, test.tally, test.statuses), test.returning},
			{"needNewGeneration", needNewGeneration(top, test.tally, test.statuses), test.newGen},
			{"joinable", joinable(top, test.tally, test.statuses), test.join},
		} {
			if !slices.Equal(check.got, check.want) {
				t.Errorf("%s: %s are %q, want %q", test.name, check.name, check.got, check.want)
			}
		}
	}
}

func TestOneNameOfAProcessIsAdmitted(t *testing.T) {
	process := func(runID, marker string) (s Status) {
		s.RunID, s.marker = runID, marker
		return s
	}
	const ofC2, ofC9 = "3 id=x as=c2 of=us", "3 id=x as=c9 of=us"
	for name, test := range map[string]struct {
		c1, c2 Status
		want   []string
	}{
		"two processes":           {process("a", ""), process("b", ""), []string{"c1", "c2"}},
		"one without a marker":    {process("a", ""), process("a", ""), []string{"c1"}},
		"one marked as the later": {process("a", ofC2), process("a", ofC2), []string{"c2"}},
		"one marked as neither":   {process("a", ofC9), process("a", ofC9), []string{"c1"}},
		"no run_id is known":      {process("", ""), process("", ""), []string{"c1", "c2"}},
	} {
		got := oneNameEach([]string{"c1", "c2"}, map[string]Status{"c1": test.c1, "c2": test.c2})
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: %v, want %v", name, got, test.want)
		}
	}
}

func TestAServerThatAnswersAgainIsNotGivenUp(t *testing.T) {
	top := topologyOf(t, serversInEachState...)
	dead, busy := Status{against: true, RunID: "r1"}, Status{against: true, alive: true, RunID: "r1"}
	for name, c := range map[string]struct {
		before, now Status
		goesDown    bool
	}{
		"still dead":    {dead, dead, true},
		"still busy":    {busy, busy, true},
		"was only busy": {busy, Status{HealthyFor: 1, RunID: "r1"}, false},
		"answers BUSY":  {dead, busy, false},
		"is well again": {dead, Status{HealthyFor: 1, RunID: "r1"}, false},
	} {
		got := withoutRevived(top, []string{"act"}, map[string]Status{"act": c.before}, map[string]Status{"act": c.now})
		if (len(got) == 1) != c.goesDown {
			t.Errorf("%s: %q go down", name, got)
		}
	}
}
