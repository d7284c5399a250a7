package reconcile

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"ringside/membership"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/topology"
)

func TestIsSettled(t *testing.T) {
	for _, test := range []struct {
		name             string
		isolated, agreed bool
		disagreed        time.Duration
		want             bool
	}{
		{"all have it", false, true, 0, true},
		{"a peer has another one", false, false, stableTimeout - 1, false},
		{"a peer has had another one for long", false, false, stableTimeout, true},
		{"no peer was found yet", true, true, time.Hour, false},
	} {
		if got := isSettled(test.isolated, test.agreed, test.disagreed, stableTimeout); got != test.want {
			t.Errorf("%s: %v", test.name, got)
		}
	}
}

// A peer's newer topology is known of before it arrives. A change made in between would displace it, or be discarded.
func TestStableWaitsForAPeersNewerTopology(t *testing.T) {
	agreed := true
	// No topology is published.
	a := &Agreement{Inbox: feed.NewInbox(feed.InboxDeps{}), Agreed: func() bool { return agreed }}
	for _, step := range []struct {
		after  time.Duration
		agreed bool
		want   bool
	}{
		{time.Hour, true, true},
		{time.Hour + 1, false, false},
		{time.Hour + stableTimeout, false, false},
		{time.Hour + stableTimeout + 1, false, true},
		{2 * time.Hour, true, true},
		{3 * time.Hour, false, false},
	} {
		agreed = step.agreed
		if got := a.stable(t.Context(), t0.Add(step.after)); got != step.want {
			t.Errorf("after %v: %v", step.after, got)
		}
	}
}

// A change made by a sidecar that has not found its peers yet has not spread.
func TestIsolatedSidecarIsNotUnanimous(t *testing.T) {
	top, err := topology.Bootstrap([]topology.Cache{{Name: "c1", Addr: "h1:1", Weight: 1, RunID: "r1", Gen: 1}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	self := membership.Member{Name: "a1", Self: true}
	for _, test := range []struct {
		name     string
		seeds    bool
		age      time.Duration
		others   []membership.Member
		watching []string
		err      error
		want     bool
	}{
		{"there are no others", false, 0, nil, nil, errors.New("not to be asked"), true},
		{"they were found", true, 0, []membership.Member{{Name: "a2"}}, nil, errors.New("not to be asked"), true},
		{"they are known and dead",
			true, 0, []membership.Member{{Name: "a2", State: membership.Dead}}, []string{"1", "2"}, nil, false},
		{"the servers see another one", true, 0, nil, []string{"1", "2"}, nil, false},
		{"the servers see no other one", true, 0, nil, []string{"1"}, nil, true},
		{"no server can be asked", true, 0, nil, nil, errors.New("no answer"), false},
		{"they were looked for long enough", true, deadVoterTTL, nil, []string{"1", "2"}, nil, true},
	} {
		a := &Agreement{
			Inbox: feed.NewInbox(feed.InboxDeps{}), Topology: &topology.Holder{}, HasSeeds: test.seeds,
			Log:      slog.New(slog.DiscardHandler),
			Members:  func() []membership.Member { return append(test.others, self) },
			Agreed:   func() bool { return true },
			Watching: func(context.Context, string) ([]string, error) { return test.watching, test.err },
		}
		a.Topology.Publish(top)
		if got := a.unanimousAt(a.Inbox.Started().Add(test.age)); got != test.want {
			t.Errorf("%s: %v", test.name, got)
		}
	}
}
