package tables

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringside/internal/wait"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
	"ringside/sidecar/topology"
)

// lackingShard stands for a shard on which the need "busy" cannot be supplied.
type lackingShard struct {
	mu       sync.Mutex
	needs    []origin.EndpointNeed
	attempts map[string]int
	log      strings.Builder
}

func (l *lackingShard) supplier(t *testing.T, of *topology.Topology, err error) *Supplier {
	keyspaces, setErr := keyspace.NewSet(nil)
	if err = errors.Join(err, setErr); err != nil {
		t.Fatal(err)
	}
	held := &topology.Holder{}
	held.Publish(of)
	l.attempts = map[string]int{}
	return NewSupplier(SupplierDeps{
		Topology: held, Keyspaces: keyspaces, Log: slog.New(slog.NewTextHandler(&l.log, nil)),
		Changed: func() <-chan struct{} { return nil }, Users: func() []string { return nil }, Rank: func() int { return 0 },
		Needs: func(context.Context, string, []string, []*keyspace.Keyspace) ([]origin.EndpointNeed, error) {
			l.mu.Lock()
			defer l.mu.Unlock()
			return slices.Clone(l.needs), nil
		},
		Stamp: func(context.Context, string) (string, error) { return "", nil }, Supply: l.supply,
	})
}

func (l *lackingShard) supply(_ context.Context, _ string, needs []origin.EndpointNeed) []error {
	l.mu.Lock()
	defer l.mu.Unlock()
	errs := make([]error, len(needs))
	for i, need := range needs {
		if l.attempts[need.What]++; need.What == "busy" {
			errs[i] = errors.New("in use by process 7")
		} else {
			l.needs = slices.DeleteFunc(l.needs, func(n origin.EndpointNeed) bool { return n == need })
		}
	}
	return errs
}

var oneShard = []topology.Shard{{Name: "s1", DSN: "postgres://pg/app", Weight: 1, MaxConnections: 9}}

func TestTheSupplierRepeatsAndWarnsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &lackingShard{needs: []origin.EndpointNeed{{What: "busy"}, {What: "free"}, {What: "foreign", Cure: "grant it"}}}
		of, err := topology.Found(topology.NewID(), nil, oneShard, false)
		s := l.supplier(t, of, err)
		if s.Now(t.Context()); l.attempts["free"] != 1 {
			t.Fatalf("after the first round: %v", l.attempts)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		migration := time.AfterFunc(2*time.Minute-2*supplyPause, func() {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.needs = append(l.needs, origin.EndpointNeed{What: "free"})
		})
		defer migration.Stop()
		if err := s.Run(ctx); err != nil {
			t.Fatal(err)
		}
		if a := l.attempts; a["free"] != 2 || a["foreign"] != 0 || a["busy"] < 12 || a["busy"] > 24 {
			t.Errorf("attempts in two minutes: %v", a)
		}
		log := l.log.String()
		if strings.Count(log, "WARN") != 2 || !strings.Contains(log, "grant it") || !strings.Contains(log, "process 7") {
			t.Errorf("want one warning with the cure and one with the process:\n%s", log)
		}
	})
}

func TestASuppliedShardIsAskedAgainOnlyAfterAChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		of, err := topology.Found(topology.NewID(), nil, oneShard, false)
		s := new(lackingShard).supplier(t, of, err)
		stamp, asked := "first", 0
		s.Stamp = func(context.Context, string) (string, error) { return stamp, nil }
		s.Needs = func(context.Context, string, []string, []*keyspace.Keyspace) ([]origin.EndpointNeed, error) {
			asked++
			return nil, nil
		}
		for _, step := range []struct {
			name   string
			change func()
			want   int
		}{
			{"the start", func() {}, 1},
			{"nothing", func() { time.Sleep(recheckAfter - time.Second) }, 0},
			{"a long time", func() { time.Sleep(time.Second) }, 1},
			{"a migration", func() { stamp = "second" }, 1},
			{"a reload", func() { s.Now(t.Context()) }, 1},
		} {
			asked = 0
			step.change()
			s.round(t.Context())
			if asked != step.want {
				t.Errorf("after %s the shard was asked %d times, want %d", step.name, asked, step.want)
			}
		}
	})
}

func TestWhatTheSupplierAdds(t *testing.T) {
	format1, err1 := topology.Bootstrap(nil, oneShard)
	format2, err2 := topology.Found(topology.NewID(), nil, oneShard, false)
	for _, tc := range []struct {
		name     string
		of       *topology.Topology
		endpoint bool
		want     string
	}{
		{"format 1 with the endpoint", format1, true, "reached"},
		{"format 1 without it", format1, false, "reached"},
		{"format 2 with the endpoint", format2, true, "endpoint"},
		{"format 2 without it", format2, false, "predicted"},
	} {
		l := &lackingShard{needs: []origin.EndpointNeed{{What: "endpoint"}}}
		s := l.supplier(t, tc.of, errors.Join(err1, err2))
		s.CascadeNeeds = func(_ context.Context, _ string, predict bool) ([]origin.EndpointNeed, error) {
			if predict {
				return []origin.EndpointNeed{{What: "predicted"}}, nil
			}
			return []origin.EndpointNeed{{What: "reached"}}, nil
		}
		if !tc.endpoint {
			s.Users = nil
		}
		if s.Now(t.Context()); len(l.attempts) != 1 || l.attempts[tc.want] != 1 {
			t.Errorf("%s: attempts %v, want one of %q", tc.name, l.attempts, tc.want)
		}
	}
}

func TestALaterSidecarAsksOnlyUntilItsOwnNeedsAreMet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &lackingShard{needs: []origin.EndpointNeed{{What: "free"}}}
		of, err := topology.Found(topology.NewID(), nil, oneShard, false)
		s := l.supplier(t, of, err)
		s.Rank = func() int { return wait.Pollers }
		questions := 0
		s.Stamp = func(context.Context, string) (string, error) {
			questions++
			return "", nil
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		if err := s.Run(ctx); err != nil || l.attempts["free"] != 1 || questions != 2 {
			t.Errorf("%d questions, the attempts %v, and %v", questions, l.attempts, err)
		}
	})
}
