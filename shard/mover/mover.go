package mover

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"ringside/internal/wait"
	"ringside/shard"
	"ringside/shard/catalog"
	"ringside/shard/internal/standby"
)

// Mover is a sidecar's part in moving vnodes. Create it with New, then call Run once; everything else may be called at any time, by any goroutine.
type Mover struct {
	cfg      Config
	deps     Deps
	met      *metrics
	log      *slog.Logger
	wakeup   wait.Trigger
	toll     toll
	rejected rejections
	failure  atomic.Pointer[string]          // why this sidecar last failed to attend to the moves; nil: it did not
	stall    atomic.Pointer[Stall]           // nil unless this sidecar drives, and no part gets on
	after    func(step shard.MoveStep) error // tests

	standbys   standby.Tracker
	tableStall atomic.Pointer[Stall] // nil unless this sidecar's change of a table waits for a standby
}

const reportEvery = 500 * time.Millisecond

// New does no I/O.
func New(cfg Config, deps Deps) (*Mover, error) {
	if err := deps.validate(); err != nil {
		return nil, err
	}
	if cfg.Holder == "" {
		return nil, errors.New("mover: Holder is empty")
	}
	return &Mover{cfg: cfg.WithDefaults(), deps: deps, met: newMetrics(deps.Registerer), log: deps.Log.With("component", "mover"), wakeup: wait.NewTrigger()}, nil
}

// Wake makes it look now whether there is something to do. Never blocks.
func (m *Mover) Wake() { m.wakeup.Wake() }

// Run drives moves whenever this sidecar is the one to do so, until ctx ends. It returns nil then, after all that it began has been left in order.
func (m *Mover) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		if err := m.attend(ctx); err != nil && ctx.Err() == nil {
			// Every sidecar meets the same outage at every look, so only a change is news.
			if last := m.failure.Swap(new(err.Error())); last == nil || *last != err.Error() {
				m.log.Warn("cannot check for pending moves", "error", err)
			}
		} else {
			m.failure.Store(nil)
		}
		timer := time.NewTimer(m.cfg.Look*3/4 + rand.N(m.cfg.Look/2))
		select {
		case <-ctx.Done():
		case <-timer.C:
		case <-m.wakeup:
		}
		timer.Stop()
	}
	return nil
}

// Explain gives a reason to open parts that no driver reports one for.
func (m *Mover) Explain(parts []catalog.Part) {
	failure := m.failure.Load()
	ahead := slices.IndexFunc(parts, func(p catalog.Part) bool { return p.State == catalog.PartRunning })
	for i := range parts {
		switch p := &parts[i]; {
		case p.State.Ended() || p.Why != "":
		case failure != nil:
			p.Why = "this sidecar cannot drive moves: " + *failure
		case p.State == catalog.PartWaiting && ahead >= 0 && parts[ahead].Move != p.Move:
			p.Why = fmt.Sprintf("move %d goes first", parts[ahead].Move)
		}
	}
}

// attend drives as long as there is something to move and nobody else does.
func (m *Mover) attend(ctx context.Context) error {
	journal, err := m.deps.Journal(ctx)
	if err != nil {
		return err
	}
	open, err := journal.AnyOpen(ctx)
	if err != nil || !open {
		return err
	}
	asked := time.Now()
	token, ok, err := journal.Lead(ctx, m.cfg.Holder, 0, m.cfg.Lease)
	if err != nil || !ok {
		return err
	}
	m.failure.Store(nil)
	m.log.Info("this sidecar now runs the moves between shards", "token", token)
	m.met.driving.Set(1)
	defer m.met.driving.Set(0)
	leading, stop := context.WithCancel(ctx)
	defer stop()
	var lease sync.WaitGroup
	lease.Go(func() {
		defer stop()
		m.keepLease(leading, journal, token, asked)
	})
	err = m.drive(leading, journal, token)
	stop()
	lease.Wait()
	if errors.Is(err, errStopped) {
		return nil // it died
	}
	resigning, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	if resigned := journal.Resign(resigning, m.cfg.Holder, token); err == nil {
		err = resigned
	}
	if errors.Is(err, context.Canceled) {
		err = nil
	}
	return err
}

// keepLease renews the lease until ctx ends or it may be over.
func (m *Mover) keepLease(ctx context.Context, journal *catalog.Catalog, token uint64, renewed time.Time) {
	for wait.Sleep(ctx, m.cfg.Lease/4) == nil {
		asked := time.Now()
		_, ok, err := journal.Lead(ctx, m.cfg.Holder, token, m.cfg.Lease)
		switch {
		case err == nil && !ok:
			m.log.Warn("another sidecar now runs the moves between shards")
			return
		case err == nil:
			renewed = asked
		case time.Since(renewed) > m.cfg.Lease*3/4:
			if ctx.Err() == nil {
				m.log.Warn("the lease of the driver of moves could not be renewed", "error", err)
			}
			return
		}
	}
}

// drive moves parts until none is open.
func (m *Mover) drive(ctx context.Context, journal *catalog.Catalog, token uint64) error {
	type running struct {
		*part
		ended chan error
	}
	under := map[int64]*running{}
	var aside asideParts
	turn := newTurn()
	paces := map[int64]*pace{} // by move
	var watch stallWatch
	defer m.stall.Store(nil)
	ctx, stop := context.WithCancel(ctx)
	defer func() {
		stop()
		for _, r := range under {
			<-r.ended
		}
	}()
	for {
		quiet := true
		parts, err := journal.OpenParts(ctx, slices.AppendSeq(aside.ids(), maps.Keys(under))...)
		if err != nil {
			return err
		}
		m.stall.Store(watch.observe(parts, time.Now()))
		if len(parts) == 0 && len(under) == 0 {
			return nil
		}
		open := len(parts)
		report := func(id int64, state catalog.PartState, progress catalog.Progress) error {
			if state.Ended() {
				if open--; open == 0 {
					m.dropIndexesAtEnd(ctx)
				}
			}
			return journal.Report(ctx, token, id, state, progress)
		}
		for _, spec := range aside.last(holdersFirst(parts)) {
			r := under[spec.ID]
			switch {
			case r != nil && spec.Cancel:
				r.cancel.Store(true)
			case r != nil:
			case spec.Cancel && spec.State == catalog.PartWaiting:
				if err := report(spec.ID, catalog.PartCancelled, spec.Progress); err != nil {
					return err
				}
			case hasPlace(spec, len(under)):
				// What is still waiting in the journal has not been begun on any shard: only so it can be called off without asking them.
				if spec.State == catalog.PartWaiting {
					state := catalog.PartRunning
					if spec.Why = m.unknown(spec); spec.Why != "" {
						state = catalog.PartWaiting
					}
					if err := journal.Report(ctx, token, spec.ID, state, spec.Progress); err != nil {
						return err
					}
					if state == catalog.PartWaiting {
						continue
					}
				}
				quiet = false
				p := aside.take(spec.ID)
				if p == nil {
					p = m.newPart(spec, token, turn)
				}
				if spec.Pace > 0 && paces[spec.Move] == nil {
					paces[spec.Move] = newPace(spec.Pace)
				}
				p.throttle.pace = paces[spec.Move]
				r := &running{p, make(chan error, 1)}
				under[spec.ID] = r
				go func() {
					_, err := p.run(ctx)
					r.ended <- err
				}()
			}
		}
		for id, r := range under {
			select {
			case err := <-r.ended:
				quiet = false
				r.ended <- nil // for whoever waits for the end of all
				if errors.Is(err, errAside) {
					aside = append(aside, r.part)
				} else if err != nil {
					return err
				}
				state, progress := r.report()
				if err := report(id, state, progress); err != nil {
					return err
				}
				delete(under, id)
			default:
				state, progress := r.report()
				if state != catalog.PartRunning {
					continue // it is ending
				}
				if err := journal.Report(ctx, token, id, state, progress); err != nil {
					return err
				}
			}
		}
		pause := reportEvery
		if len(under) == 0 && !quiet {
			pause = 10 * time.Millisecond
		}
		if err := wait.Sleep(ctx, pause); err != nil {
			return err
		}
	}
}

// unknown says which shard of a part the topology does not have; empty: it has both.
func (m *Mover) unknown(p catalog.Part) string {
	for _, name := range []string{p.From, p.To} {
		if _, ok := m.deps.DSN(name); !ok {
			return fmt.Sprintf("shard %s is not in the topology: add it again, or run ringside move cancel %d", name, p.Move)
		}
	}
	return ""
}
