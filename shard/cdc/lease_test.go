package cdc

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringside/internal/local/realpgbouncer"
	"ringside/internal/rig"
	"ringside/shard/internal/pollsql"
	"ringside/shard/keyspace"
)

// poll runs a sidecar with Config.Polled, and asks its probes as the view's poll does.
func (b *bed) poll(cfg Config, s *sink) (f *Followers, stop func()) {
	b.t.Helper()
	cfg.Polled = true
	conn := b.connect()
	f, end := b.follow(cfg, s)
	ctx, cancel := context.WithCancel(context.Background())
	var polling sync.WaitGroup
	polling.Go(func() {
		for sleep(ctx, cfg.Look) == nil {
			if p := f.Probe(b.name); p != nil {
				var args []any
				for _, arg := range p.Args {
					args = append(args, arg)
				}
				var value string
				err := conn.QueryRow(ctx, "select "+p.SQL, args...).Scan(&value)
				p.Answer(value, err)
			}
		}
	})
	stop = func() { cancel(); polling.Wait(); end() }
	b.t.Cleanup(stop)
	return f, stop
}

// Only the holder of the lease connects, also when its predecessor has just ended, and all know what it leaves out.
func TestOnlyTheHolderOfTheLeaseConnects(t *testing.T) {
	t.Parallel()
	b, _ := ownedBed(t, rig.Postgres(t), "")
	var s sink
	var mu sync.Mutex
	dialed := map[string]bool{}
	b.exec("update ringside.view set topology = 'ours'")
	all, stops := map[string]*Followers{}, map[string]func(){}
	for i := range 6 {
		cfg := quick()
		cfg.Sidecar = fmt.Sprint("a", i)
		cfg.Keyspaces = append(testKeyspaces(t), compile(t, keyspace.Spec{Name: "mail", Pattern: "mail:{name}", Table: "users"}))
		cfg.Check = patience / 2 // the lease outlasts a pause of the machine
		s.owns = func([]byte) error {
			mu.Lock()
			defer mu.Unlock()
			dialed[cfg.Sidecar] = true
			return nil
		}
		all[cfg.Sidecar], stops[cfg.Sidecar] = b.poll(cfg, &s)
	}
	for terms := 1; terms <= 3; terms++ {
		var holder string
		rig.Await(t, "one follows, and all know what it leaves out", func() bool {
			holder = ""
			for name, f := range all {
				states := f.State()
				if len(states) != 1 || states[0].Degraded || states[0].Unfollowed != 1 || len(states[0].Problems()) != 1 {
					return false
				}
				if states[0].Role == Active {
					holder = name
				}
			}
			return holder != ""
		})
		b.probe(&s)
		mu.Lock()
		if len(dialed) != terms {
			t.Errorf("after %d terms, these have connected: %v", terms, dialed)
		}
		mu.Unlock()
		stops[holder]()
		delete(all, holder)
	}
	if got := s.flushes(); len(got) > 0 {
		t.Errorf("flushed %q, but nothing was missed", got)
	}
}

// Guards P3: a relayed answer is as old as its question, and gives no lease.
func TestARelayedAnswer(t *testing.T) {
	const won = `{"shard": "s1", "age": 0.5, "won": true}`
	for name, c := range map[string]struct {
		answer string
		lag    time.Duration
		holds  bool
	}{
		"its own": {won, 500 * time.Millisecond, true},
		"relayed": {pollsql.Relayed(won, 3*time.Second), 3500 * time.Millisecond, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFollower(Shard{Name: "s1"}, Config{}.WithDefaults(), Deps{}, nil, slog.New(slog.DiscardHandler))
				f.probe().Answer(c.answer, nil)
				if lag := f.snapshot(time.Now()).Lag; lag != c.lag || f.holds() != c.holds {
					t.Errorf("the lag is %v, and it holds the lease: %v", lag, f.holds())
				}
				if f.probe() == nil {
					t.Error("its polls have nothing to relay")
				}
			})
		})
	}
}

// A sidecar whose dsn leads to a pooler watches the tables, says why it is off, and makes way for one that can follow.
func TestBehindAPoolerWithoutADirectDSN(t *testing.T) {
	t.Parallel()
	b, _ := ownedBed(t, rig.Postgres(t), "")
	pooled := *b
	pooled.dsn = realpgbouncer.Start(t, b.dsn, realpgbouncer.Options{Mode: realpgbouncer.Transaction}).DSN()
	var s sink
	f, _ := pooled.follow(quick(), &s)
	g, _ := pooled.follow(quick(), &s)
	for _, each := range []*Followers{f, g} {
		state := b.awaitRole(each, Off)
		if problems := state.Problems(); len(problems) != 1 || !strings.Contains(problems[0].Cure, "direct_dsn") || state.Unfollowed != 4 {
			t.Errorf("%+v", state)
		}
	}
	b.script("alter table docs add column more int")
	b.awaitMigrated(&s, testKeyspaces(t), "doc")
	direct, _ := b.follow(quick(), &s)
	b.awaitRole(direct, Active)
	b.awaitRole(f, StandBy)
	b.probe(&s)
}
