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

func TestWhenATopologyCounts(t *testing.T) {
	for _, test := range []struct {
		name           string
		lonely, agreed bool
		apart          time.Duration
		want           bool
	}{
		{"all have it", false, true, 0, true},
		{"somebody has another one", false, false, stableTimeout - 1, false},
		{"somebody has had another one for long", false, false, stableTimeout, true},
		{"nobody was found yet", true, true, time.Hour, false},
	} {
		if got := decided(test.lonely, test.agreed, test.apart, stableTimeout); got != test.want {
			t.Errorf("%s: %v", test.name, got)
		}
	}
}

// TestAPeersNewerTopologyIsWaitedFor: it is known of before it comes, and whatever is decided until then would displace it or be in vain.
func TestAPeersNewerTopologyIsWaitedFor(t *testing.T) {
	agreed := true
	l := &Agreement{Inbox: feed.NewInbox(feed.InboxDeps{}), Agreed: func() bool { return agreed }} // nothing is published
	for _, look := range []struct {
		after  time.Duration
		agreed bool
		want   bool
	}{
		{time.Hour, true, true}, {time.Hour + 1, false, false}, {time.Hour + stableTimeout, false, false}, {time.Hour + stableTimeout + 1, false, true},
		{2 * time.Hour, true, true}, {3 * time.Hour, false, false},
	} {
		agreed = look.agreed
		if got := l.stable(t.Context(), t0.Add(look.after)); got != look.want {
			t.Errorf("after %v: %v", look.after, got)
		}
	}
}

// TestALonelySidecarSaysSo: a change of a sidecar that has found nobody yet has not spread.
func TestALonelySidecarSaysSo(t *testing.T) {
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
		{"they are known and dead", true, 0, []membership.Member{{Name: "a2", State: membership.Dead}}, []string{"1", "2"}, nil, false},
		{"the servers see another one", true, 0, nil, []string{"1", "2"}, nil, false},
		{"the servers see no other one", true, 0, nil, []string{"1"}, nil, true},
		{"no server can be asked", true, 0, nil, nil, errors.New("no answer"), false},
		{"they were looked for long enough", true, deadVoterTTL, nil, []string{"1", "2"}, nil, true},
	} {
		l := &Agreement{
			Inbox: feed.NewInbox(feed.InboxDeps{}), Topology: &topology.Holder{}, HasSeeds: test.seeds, Log: slog.New(slog.DiscardHandler),
			Members:  func() []membership.Member { return append(test.others, self) },
			Agreed:   func() bool { return true },
			Watching: func(context.Context, string) ([]string, error) { return test.watching, test.err },
		}
		l.Topology.Publish(top)
		if got := l.unanimousAt(l.Inbox.Started().Add(test.age)); got != test.want {
			t.Errorf("%s: %v", test.name, got)
		}
	}
}
