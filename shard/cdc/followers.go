package cdc

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringside/internal/pgpool"
	"ringside/internal/unfollowed"
	"ringside/internal/wait"
	"ringside/shard"
	"ringside/shard/keyspace"
)

// Followers follow the changes of all shards, one follower for each. Safe for concurrent use.
//
// Order of calls: New, Apply as often as needed, Run once, everything else at any time.
type Followers struct {
	cfg     Config // Keyspaces is guarded by mu
	deps    Deps
	log     *slog.Logger
	metrics *metrics
	token   string // see follower

	mu      sync.Mutex // guards the following
	wanted  map[string]Shard
	running map[string]*follower
	changed wait.Trigger // wanted or cfg.Keyspaces has changed
}

// New returns Followers without shards. It does no I/O. cfg must be valid; its zero fields take their defaults. A nil reg keeps the metrics to
// itself, a nil log discards.
func New(cfg Config, deps Deps, reg prometheus.Registerer, log *slog.Logger) *Followers {
	log = cmp.Or(log, slog.New(slog.DiscardHandler))
	if reg == nil {
		reg = prometheus.NewRegistry()
	}
	f := &Followers{
		cfg: cfg.WithDefaults(), deps: deps, log: log, token: rand.Text(),
		wanted: map[string]Shard{}, running: map[string]*follower{}, changed: wait.NewTrigger(),
	}
	f.metrics = newMetrics(reg, f.State)
	return f
}

// Apply makes the followed shards exactly these; the slots of those that are left out are dropped. It never waits for the network. If a shard is invalid nothing
// changes, and the error names it without its secrets.
func (f *Followers) Apply(shards []Shard) error {
	wanted := map[string]Shard{}
	var errs []error
	for _, s := range shards {
		if s.Name == "" {
			errs = append(errs, errors.New("a shard has no name"))
		} else if _, err := s.configure(pgpool.Options{}); err != nil {
			errs = append(errs, err)
		}
		if _, twice := wanted[s.Name]; twice {
			errs = append(errs, errors.New("shard "+s.Name+" is given twice"))
		}
		wanted[s.Name] = s
	}
	if errs != nil {
		return errors.Join(errs...)
	}
	f.mu.Lock()
	f.wanted = wanted
	for name, r := range f.running {
		if wanted[name].Tokens && !r.shard.Tokens {
			r.outdated.Store(true) // a passive one would not count as degraded until Run has replaced it
		}
	}
	f.mu.Unlock()
	f.changed.Wake()
	return nil
}

// SetKeyspaces replaces the table keyspaces. Every shard is followed anew, and counts as degraded until its follower knows them.
func (f *Followers) SetKeyspaces(keyspaces []*keyspace.Keyspace) {
	f.mu.Lock()
	f.cfg.Keyspaces = slices.Clone(keyspaces)
	for _, r := range f.running {
		r.outdated.Store(true)
	}
	f.mu.Unlock()
	f.changed.Wake()
}

// Run follows until ctx ends, and returns nil then: everything that was handed out is acknowledged, and the slots are free for others.
func (f *Followers) Run(ctx context.Context) error {
	var followers sync.WaitGroup
	defer followers.Wait()
	stops := map[string]context.CancelFunc{}
	for {
		f.mu.Lock()
		for name, r := range f.running {
			if s, ok := f.wanted[name]; !ok || s != r.shard || r.outdated.Load() {
				r.removed.Store(!ok)
				r.renamed.Store(ok && s.slot() != r.slot)
				stops[name]()
				delete(f.running, name)
				if !ok {
					f.metrics.forget(name)
				}
			}
		}
		for name, s := range f.wanted {
			if f.running[name] == nil {
				r := newFollower(s, f.cfg, f.deps, f.metrics.forShard(name), f.log)
				r.token = f.token
				own, stop := context.WithCancel(ctx)
				f.running[name], stops[name] = r, stop
				followers.Go(func() {
					defer stop()
					r.run(own)
					if r.removed.Load() || r.renamed.Load() { // no follower would read the slot again
						r.leave(ctx, r.removed.Load())
					}
				})
			}
		}
		f.mu.Unlock()
		select {
		case <-ctx.Done():
			return nil
		case <-f.changed:
		}
	}
}

// Probe returns the question to ask with the next poll of a shard, for Config.Polled; nil if there is none. The answer
// tells how the shard is followed, and gives this sidecar the shard's lease if that is free. It does not block.
func (f *Followers) Probe(name string) *shard.Probe {
	if r := f.follower(name); r != nil && r.cfg.Polled {
		return r.probe()
	}
	return nil
}

// Role is what this sidecar is to a shard's changes.
type Role string

// The roles.
const (
	Starting Role = "starting" // it has not heard from the shard yet
	Down     Role = "down"     // the shard cannot be asked
	Off      Role = "off"      // the shard's settings do not allow to follow it: the TTL is the bound
	StandBy  Role = "standby"  // somebody else follows, or will in a moment
	Active   Role = "active"   // this sidecar follows
)

// State is how one shard's changes are followed.
type State struct {
	Shard    string
	Role     Role
	Reason   string // what is wrong, "" if nothing is
	Advice   string // what an operator can do about Reason, if anything
	Follower string // the sidecar that follows, by the shard's own word
	// Lag: all changes that were visible that long ago have been handed out. Known says whether that is known.
	Lag      time.Duration
	Known    bool
	Degraded bool
	// DegradedFor is about how long the shard has been Degraded.
	DegradedFor time.Duration
	// Stalled is the part of Lag that neither this sidecar's start nor a flush explains.
	Stalled time.Duration
	// SlotLostAgo is how long ago this sidecar last saw that the slot was dropped or invalidated; 0: never.
	SlotLostAgo time.Duration
	// SlotOutgrown says that the server gave the slot up then, because it retained too much WAL.
	SlotOutgrown bool
	// Left are the keyspaces that cannot be followed, with the reason: their TTL is the bound.
	Left map[string]string
	// Unfollowed counts the keyspaces whose TTL is the bound: those that are Left, or all while the shard is Off.
	Unfollowed int
	// Hazard is the statements that the owner of the publication must run, because it can block writes or migrations
	// and the sidecar could not alter it; "" if there are none.
	Hazard string

	Slot          string // "" while there is none
	WALStatus     string // of the slot: reserved, extended, unreserved or lost
	RetainedBytes int64
	SafeBytes     int64 // -1: without limit
	Acknowledged  LSN   // only an active sidecar knows
}

// State returns the state of every followed shard, by name.
func (f *Followers) State() []State {
	f.mu.Lock()
	running := make([]*follower, 0, len(f.running))
	for _, r := range f.running {
		if !r.passive() {
			running = append(running, r)
		}
	}
	f.mu.Unlock()
	states := make([]State, 0, len(running))
	now := time.Now()
	for _, r := range running {
		states = append(states, r.snapshot(now))
	}
	slices.SortFunc(states, func(a, b State) int { return strings.Compare(a.Shard, b.Shard) })
	return states
}

// Lag returns how long ago all changes of the shard that were visible then had been handed out, by whoever follows it. known is false while
// nobody can say, and for a shard that is not followed.
func (f *Followers) Lag(shard string) (lag time.Duration, known bool) {
	if r := f.follower(shard); r != nil && !r.passive() {
		s := r.snapshot(time.Now())
		return s.Lag, s.Known
	}
	return 0, false
}

// Degraded reports whether changes of the shard may be handed out later than Config.LagLimit or not at all, though it is to be followed: then what
// is cached of it should live for a moment only. False for a shard whose settings do not allow to follow it, and for one that is not known here.
// It is cheap enough to be asked at every fill.
func (f *Followers) Degraded(shard string) bool {
	r := f.follower(shard)
	return r != nil && r.degraded(time.Now())
}

func (f *Followers) follower(shard string) *follower {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.running[shard]
}

// degraded is the decision behind Degraded. asOf is the zero time while it is not known. Pure.
func degraded(role Role, asOf, now time.Time, complete bool, limit time.Duration) bool {
	if role == Off {
		return false
	}
	return !complete || asOf.IsZero() || wait.Age(asOf, now) > limit
}

// snapshot returns the state at the time now.
func (f *follower) snapshot(now time.Time) State {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := State{
		Shard: f.shard.Name, Role: f.role, Reason: f.reason, Follower: f.heard.follower, Acknowledged: f.acked,
		Advice: f.advice, Hazard: f.hazard,
		Degraded: f.outdated.Load() || degraded(f.role, f.asOf, now, f.complete, f.cfg.LagLimit),
	}
	if !f.asOf.IsZero() {
		s.Lag, s.Known = max(now.Sub(f.asOf), 0), true
	}
	if slot := f.heard.slot; slot != nil && slot.database == f.heard.database {
		s.Slot, s.WALStatus, s.RetainedBytes, s.SafeBytes = f.slot, slot.walStatus, slot.retained, slot.safe
	}
	if s.Degraded {
		s.DegradedFor = now.Sub(f.wellAt)
	}
	if f.complete && !f.excusedAt.IsZero() {
		s.Stalled = now.Sub(later(f.asOf, f.excusedAt))
	}
	if !f.lostAt.IsZero() {
		s.SlotLostAgo, s.SlotOutgrown = max(1, now.Sub(f.lostAt)), f.outgrown
	}
	s.Reason = cmp.Or(s.Reason, f.hindrance, f.trouble)
	switch {
	case s.Role == Off:
		s.Unfollowed = len(f.known)
	case len(f.left) > 0:
		s.Left, s.Unfollowed = f.left, len(f.left)
	}
	if s.Role != Off {
		s.Left = f.withUnknown(s.Left)
	}
	switch {
	case !s.Degraded || s.Reason != "" || s.Role == Starting:
	case s.Known && s.Lag > f.cfg.LagLimit:
		s.Reason = fmt.Sprintf("the WAL reader lags by more than %v", f.cfg.LagLimit)
	default:
		s.Reason = "the WAL reader has not started yet"
	}
	return s
}

// withUnknown returns left, and the keyspaces that the WAL reader does not know. The caller holds mu.
func (f *follower) withUnknown(left map[string]string) map[string]string {
	unknown := map[string]string{}
	for _, ks := range f.cfg.Keyspaces {
		if !f.complete && f.heard.follower != "" && !slices.Contains(f.heard.keyspaces, describe(ks)) {
			unknown[ks.Name] = unfollowed.UnknownToReader
		}
	}
	if len(unknown) == 0 {
		return left
	}
	all := map[string]string{}
	maps.Copy(all, left)
	maps.Copy(all, unknown)
	return all
}

func (f *follower) degraded(now time.Time) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.outdated.Load() || !f.passive() && degraded(f.role, f.asOf, now, f.complete, f.cfg.LagLimit)
}
