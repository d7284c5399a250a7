package tables

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"ringside/sidecar/internal/feed"
	"ringside/sidecar/topology"
)

const (
	// A survey waits until the stamps have stayed the same for enrolQuiet, so that a migration gets one epoch, and a
	// table that is dropped and created again keeps its record. It waits for at most enrolPatience.
	enrolQuiet    = supplyPause * 3 / 2
	enrolPatience = 30 * time.Second
	// After each epoch or failure in a row, the next survey waits enrolRest longer, up to enrolPatience.
	enrolRest = 2 * time.Second
)

// EnrollerDeps is what an Enroller works with.
type EnrollerDeps struct {
	Topology *topology.Holder
	// ReadStamp is schema.Watcher.SetUpStamp.
	ReadStamp func(ctx context.Context, shard string) (string, error)
	// Survey is Registry.SurveyCache.
	Survey func(ctx context.Context, t *topology.Topology, names []string) CacheSurvey
	Update func(context.Context, feed.Change) (*topology.Topology, error)
	Rank   func() int // that of the Supplier
	Log    *slog.Logger
}

// Enroller gives new tables their records and takes out those of dropped ones, while enrolment.Results.Follows. It
// watches the stamps that the Supplier reads anyway, so it asks the shards nothing until one changes. Every sidecar
// runs one, and that of the first sidecar acts. Safe for concurrent use.
type Enroller struct {
	deps EnrollerDeps
	read chan struct{} // holds a value after a reading of a stamp

	mu     sync.Mutex
	stamps map[string]string // by shard
	pace   surveyPace
}

// NewEnroller does no I/O.
func NewEnroller(deps EnrollerDeps) *Enroller {
	return &Enroller{deps: deps, read: make(chan struct{}, 1), stamps: map[string]string{}}
}

// Stamp is for SupplierDeps.Stamp.
func (e *Enroller) Stamp(ctx context.Context, shard string) (string, error) {
	stamp, err := e.deps.ReadStamp(ctx, shard)
	if err != nil {
		return "", err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if stamp != e.stamps[shard] {
		e.stamps[shard] = stamp
		e.pace.request(time.Now())
	}
	select {
	case e.read <- struct{}{}:
	default:
	}
	return stamp, nil
}

// Run works until ctx ends.
func (e *Enroller) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-e.read:
		}
		acts := e.deps.Topology.Current().Results().Follows && e.deps.Rank() == 0
		if acts && e.begin() {
			e.end(e.enrol(ctx))
		}
	}
}

func (e *Enroller) begin() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.pace.take(time.Now())
}

func (e *Enroller) enrol(ctx context.Context) (changed bool, err error) {
	_, err = e.deps.Update(ctx, func(t *topology.Topology) (*topology.Topology, error) {
		// The survey follows t, or a table that an operator has enrolled in between would seem to be dropped.
		next, err := followSurvey(t, e.deps.Survey(ctx, t, nil))
		changed = next != t
		return next, err
	})
	return changed, err
}

func (e *Enroller) end(changed bool, err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	switch now := time.Now(); {
	case err != nil:
		e.deps.Log.Debug("the cached tables have not followed the schema yet", "error", err)
		e.pace.request(now)
		e.pace.slowDown(now)
	case changed:
		e.deps.Log.Info("the cached tables have followed the schema: `ringside table list` shows them")
		e.pace.slowDown(now)
	}
}

// surveyPace says when an Enroller surveys the tables.
type surveyPace struct {
	first, last time.Time // of the requests since the last survey; first is zero if there is none
	rest        time.Duration
	restsUntil  time.Time
}

func (p *surveyPace) request(now time.Time) {
	if p.first.IsZero() {
		p.first = now
	}
	p.last = now
}

// take reports whether a survey is due, and if so forgets the requests.
func (p *surveyPace) take(now time.Time) bool {
	migrating := now.Sub(p.last) < enrolQuiet && now.Sub(p.first) < enrolPatience
	if p.first.IsZero() || migrating || now.Before(p.restsUntil) {
		return false
	}
	p.first = time.Time{}
	return true
}

// slowDown keeps a migration whose steps are far apart from getting an epoch for each.
func (p *surveyPace) slowDown(now time.Time) {
	if now.Sub(p.restsUntil) > enrolPatience {
		p.rest = 0
	}
	p.rest = min(p.rest+enrolRest, enrolPatience)
	p.restsUntil = now.Add(p.rest)
}
