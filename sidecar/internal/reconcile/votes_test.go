package reconcile

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"ringside/cache"
	"ringside/membership"
	"ringside/sidecar/topology"
)

var t0 = time.Unix(1_000_000, 0)

// replayProbes applies a history of probes to r, and returns when the next one is due. Each letter is one probe:
//
//	w  succeeds
//	n  succeeds, with a new process
//	f  fails at once
//	h  hangs until its timeout
//	l  like h, but this machine was late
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
			p.health, p.err, p.ended = cache.Health{}, errors.New("timeout"), now.Add(r.probeTimeout()+lateProbe+1)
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
		{"a draining one has restarted", map[string]Status{"act": good, "drain": {HealthyFor: 1, RunID: "r2"}}, []string{"drain"}},
		{"it was down before it was drained", map[string]Status{"act": good, "drained": {HealthyFor: 1, RunID: "r2"}}, nil},
		{"an active one has restarted", map[string]Status{"act": {HealthyFor: 1, RunID: "r2"}}, nil},
		{"the address of one leads to another", map[string]Status{"act": {HealthyFor: 1, RunID: "r3"}, "drain": drain}, []string{"act"}},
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

// member returns a member that has been in its state for age seconds.
func member(name string, state membership.State, age int, votes ...string) membership.Member {
	return membership.Member{Name: name, State: state, Since: t0.Add(-time.Duration(age) * time.Second), Votes: votes}
}

// A sidecar that is cut off must not soon become a majority of one.
func TestMajority(t *testing.T) {
	type members = []membership.Member
	const alive, dead, left = membership.Alive, membership.Dead, membership.Left
	for _, test := range []struct {
		name      string
		members   members
		minVoters int
		needed    int
		agreed    bool // that c1 is down
	}{
		{"alone", members{member("a", alive, 9, "c1")}, 1, 1, true},
		{"alone, and others are looked for", members{member("a", alive, 9, "c1")}, 2, 2, false},
		{"one of two", members{member("a", alive, 9, "c1"), member("b", alive, 9)}, 1, 2, false},
		{"both", members{member("a", alive, 9, "c1"), member("b", alive, 9, "c1", "c2")}, 1, 2, true},
		{"two of three", members{member("a", alive, 9, "c1"), member("b", alive, 9, "c1"), member("c", alive, 9)}, 1, 2, true},
		{"two of four", members{member("a", alive, 9, "c1"), member("b", alive, 9, "c1"), member("c", alive, 9), member("d", alive, 9)}, 1, 3, false},
		{"against another server", members{member("a", alive, 9, "c2")}, 1, 1, false},
		{"cut off from two just now", members{member("a", alive, 9, "c1"), member("b", dead, 59), member("c", dead, 0)}, 1, 2, false},
		{"cut off from two long ago", members{member("a", alive, 9, "c1"), member("b", dead, 60), member("c", dead, 90)}, 1, 1, true},
		{"the others have left", members{member("a", alive, 9, "c1"), member("b", left, 1), member("c", left, 1)}, 1, 1, true},
		{"the dead do not vote", members{member("a", alive, 9), member("b", dead, 1, "c1"), member("c", dead, 1, "c1")}, 1, 2, false},
		{"one of three has died", members{member("a", alive, 9, "c1"), member("b", alive, 9, "c1"), member("c", dead, 1)}, 1, 2, true},
		{"no members", nil, 1, 1, false},
	} {
		tally := countVotes(test.members, t0, test.minVoters)
		if tally.Needed() != test.needed || tally.majority("c1") != test.agreed {
			t.Errorf("%s: needed %d, agreed %v; want %d, %v", test.name, tally.Needed(), tally.majority("c1"), test.needed, test.agreed)
		}
	}
}

func TestRank(t *testing.T) {
	tally := countVotes([]membership.Member{
		member("c", membership.Alive, 9), member("a", membership.Alive, 9, "c1"),
		member("b", membership.Alive, 9), member("0", membership.Dead, 9),
	}, t0, 1)
	for _, test := range []struct {
		self    string
		servers []string
		want    int
	}{
		{"a", nil, 0}, {"b", nil, 1}, {"c", nil, 2}, {"0", nil, -1},
		{"a", []string{"c1"}, -1}, {"b", []string{"c1"}, 0}, {"c", []string{"c2", "c1"}, 1}, {"a", []string{"c2"}, 0},
	} {
		if got := tally.rank(test.self, test.servers...); got != test.want {
			t.Errorf("%s for %q: %d, want %d", test.self, test.servers, got, test.want)
		}
	}
	for _, test := range []struct {
		rank    int
		pending time.Duration
		want    bool
	}{
		{0, 0, true},
		{1, 0, false}, {1, time.Second - 1, false}, {1, time.Second, true},
		{2, time.Second, false}, {2, 2 * time.Second, true},
		{-1, time.Hour, false},
	} {
		if got := myTurn(test.rank, test.pending, time.Second); got != test.want {
			t.Errorf("rank %d after %v: %v", test.rank, test.pending, got)
		}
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
	changing, err := topology.WeighCache(in(active, topology.Cache{Name: "c2", State: topology.Active, RunID: "r1", Gen: 1}), "c2", 3)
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
		{"about to be voted against", in(active), nil, map[string]Status{"c1": {HealthyFor: 1, RunID: "r1", against: true}}, false},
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
		{"all fail", against("act", "down", "drain", "drained", "join", "new"), nil, []string{"act", "drain", "new"}, nil, nil, nil},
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
