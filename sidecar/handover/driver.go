package handover

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/internal/failpoint"
	"ringside/internal/wait"
	"ringside/sidecar/topology"
)

// Progress is how far one hand-over has come.
type Progress struct {
	From    string
	Since   uint64
	Step    topology.Step
	Done    bool  // it has ended, at step Handed or Cancelled; the topology may drop the hand-over
	Scanned int64 // keys looked at
	Carried int64 // keys put on their new owners by the driver; what commands needed before is not in it
	Swept   int64 // always 0: strays are counted, not deleted
	TooBig  int64 // keys that are lost, because their new owner went down right after the switch
	Rounds  int64 // times that all keys were gone through
	// Elsewhere: another sidecar drives it.
	Elsewhere bool
	// Err is why it does not go on, nil while it does.
	Err error
	// Stopped: Err is a StopError.
	Stopped bool
	Strays  topology.Strays // on the source, once it is Done
}

// remarks follow the numbers in the lease, as JSON.
type remarks struct {
	Stopped string          `json:"stopped,omitempty"`
	Waits   string          `json:"waits,omitempty"` // for replicas
	Strays  topology.Strays `json:"strays,omitzero"`
}

// numbers are what a driver lets others know, in the lease.
func (p Progress) numbers() string {
	done := 0
	if p.Done {
		done = 1
	}
	text := fmt.Sprintf(" %d %d %d %d %d %d", p.Scanned, p.Carried, p.Swept, p.TooBig, p.Rounds, done)
	r := remarks{Strays: p.Strays}
	if p.Stopped {
		r.Stopped = p.Err.Error()
	} else if isLag(p.Err) {
		r.Waits = p.Err.Error()
	}
	if r == (remarks{}) {
		return text
	}
	more, _ := json.Marshal(r) // only numbers and strings
	return text + " " + string(more)
}

// hear takes over what another driver's lease says. What is not understood, from another version, is 0.
func (p *Progress) hear(lease string) {
	var token string
	var done int
	_, _ = fmt.Sscan(lease, &token, &p.Scanned, &p.Carried, &p.Swept, &p.TooBig, &p.Rounds, &done)
	var r remarks
	if i := strings.IndexByte(lease, '{'); i >= 0 {
		_ = json.Unmarshal([]byte(lease[i:]), &r)
	}
	p.Done, p.Elsewhere, p.Err, p.Stopped, p.Strays = done == 1, true, nil, r.Stopped != "", r.Strays
	if p.Stopped {
		p.Err = &StopError{Reason: r.Stopped}
	} else if r.Waits != "" {
		p.Err = errors.New(r.Waits)
	}
}

// driverName is the key of the lease of who drives the hand-overs from a server, on that server.
const driverName = cache.Prefix + "driver"

var (
	errElsewhere = errors.New("another sidecar drives the hand-over")
	errLeaseLost = errors.New("the driver's lease is lost")
	errLateHold  = errors.New("a command of an earlier attempt has arrived late, and has begun a hold")
)

// driver drives one hand-over, for as long as the topology has it.
type driver struct {
	c      *Carrier
	h      topology.Handover
	token  string
	lease  string // key of the lease
	cancel func()
	pace   pace
	// copying is set while a driver of format 2 wants the source to serve. A hold that it sees then is not its own.
	copying atomic.Bool

	mu       sync.Mutex // guards the following
	progress Progress
}

func newDriver(c *Carrier, h topology.Handover) *driver {
	return &driver{
		c: c, h: h, token: rand.Text(), lease: fmt.Sprintf("%s:%d", driverName, h.Since), pace: pace{rate: float64(c.cfg.Rate)},
		progress: Progress{From: h.From, Since: h.Since},
	}
}

func (d *driver) get() Progress {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.progress
}

func (d *driver) set(f func(p *Progress)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	f(&d.progress)
}

// reached notes the step that the source's marker has come to. An older reading, by the goroutine that renews the
// lease, does not count.
func (d *driver) reached(step topology.Step) {
	d.set(func(p *Progress) {
		if p.Step < topology.Handed {
			p.Step = max(p.Step, step)
		}
	})
	d.c.metrics.step.WithLabelValues(d.h.From).Set(float64(min(step, topology.Handed)))
}

func (d *driver) noteStrays(strays topology.Strays) {
	if strays.Count > 0 && strays != d.get().Strays {
		d.c.log.Warn("a cache server holds keys that it does not own, and they stay there: a script may have made them outside its {tag}",
			"server", d.h.From, "keys", strays.Count, "names", strays.Names)
	}
	d.set(func(p *Progress) { p.Strays = strays })
}

// run drives until ctx ends or, in format 1, the source is another process: then there is nothing to hand over, as the
// topology is about to say.
func (d *driver) run(ctx context.Context) {
	defer d.c.metrics.step.DeleteLabelValues(d.h.From)
	log := d.c.log.With("from", d.h.From, "since", d.h.Since)
	log.Info("moving plain keys to their new cache servers")
	pause := retryMin
	for {
		err := d.drive(ctx)
		if ctx.Err() != nil {
			log.Info("the hand-over has ended", "carried", d.get().Carried, "strays", d.get().Strays.Count)
			return
		}
		delay := pause
		if errors.Is(err, errElsewhere) {
			pause, delay = retryMin, d.c.cfg.Asserting
			d.relieve(ctx)
		} else {
			d.c.metrics.failures.Inc()
			d.set(func(p *Progress) { p.Err, p.Stopped = err, false })
			log.Warn("a hand-over of keys failed; retrying", "error", err)
			pause = wait.Backoff(pause, retryMin, retryMax)
		}
		var other *cache.IncarnationError
		if errors.As(err, &other) && other.Server == d.h.From && d.c.deps.Current().Format() == topology.Format1 {
			return
		}
		if wait.Sleep(ctx, delay) != nil {
			return
		}
	}
}

// drive takes the lease and goes through the steps. It returns only with an error.
func (d *driver) drive(ctx context.Context) error {
	t := d.c.deps.Current()
	if d.sourceGivenUp(t) {
		return d.abandon(ctx)
	}
	from, err := d.c.client(t, d.h.From, d.h.RunID)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	if err := d.hold(ctx, from); err != nil {
		return err
	}
	d.set(func(p *Progress) { *p = Progress{From: p.From, Since: p.Since, Step: p.Step} })
	var keeper sync.WaitGroup
	keeper.Go(func() { d.keep(ctx, cancel, from) })
	if t.Format() == topology.Format1 {
		err = d.steps(ctx, from)
	} else {
		err = d.copyAndSwitch(ctx, from)
	}
	if cause := context.Cause(ctx); cause != nil {
		err = cause
	}
	cancel(nil)
	keeper.Wait()
	d.resign(context.WithoutCancel(ctx), from)
	return err
}

func (d *driver) sourceGivenUp(t *topology.Topology) bool {
	i := t.CacheIndex(d.h.From)
	return i >= 0 && t.Caches[i].GivenUp != ""
}

// hold takes or renews the lease. errElsewhere: another driver has it.
func (d *driver) hold(ctx context.Context, from *redis.Client) error {
	ctx, cancel := context.WithTimeout(ctx, d.c.cfg.StepTimeout)
	defer cancel()
	reply, err := d.c.scripts.drive.Run(ctx, from, []string{d.lease}, d.token, d.token+d.get().numbers(), d.c.cfg.DriverTTL.Milliseconds()).Result()
	if err != nil {
		return serverError(d.h.From, err)
	}
	text, other := reply.(string)
	if !other {
		return nil
	}
	m, _, err := readMarker(ctx, from)
	if err != nil {
		return serverError(d.h.From, err)
	}
	d.set(func(p *Progress) {
		p.hear(text)
		p.Step = m.Steps[d.h.Since]
		p.Done = p.Done && p.Step >= topology.Handed // the marker may have been lost
	})
	return errElsewhere
}

// keep renews the lease, and sees to it that the markers say what they should, until ctx ends. It ends ctx when
// the lease is lost, and when commands are held that would wait for the end of a whole copy.
func (d *driver) keep(ctx context.Context, cancel context.CancelCauseFunc, from *redis.Client) {
	renewed := time.Now()
	for wait.Sleep(ctx, d.c.cfg.Asserting) == nil {
		asked := time.Now()
		err := d.hold(ctx, from)
		switch {
		case err == nil:
			renewed = asked
		case errors.Is(err, errElsewhere) || time.Since(renewed) >= d.c.cfg.DriverTTL:
			cancel(errLeaseLost)
			return
		}
		if at, err := d.mark(ctx, from, d.restorable()); err != nil {
			d.c.log.Debug("a marker cannot be looked after", "server", d.h.From, "error", err)
		} else if at == topology.Held && d.copying.Load() {
			cancel(errLateHold)
			return
		}
		if err := d.markOwners(ctx, d.c.deps.Current()); err != nil {
			d.c.log.Debug("a marker cannot be looked after", "error", err)
		}
	}
}

// restorable returns the step that the source's marker gets back if it has lost it. In format 2 a hold is not restored,
// so that the switch fails:
//
//  1. All callers have confirmed the hold. The source evicts its marker, and a sidecar puts it back as open.
//  2. A new caller reads that, and writes to the source after the last changes were copied.
func (d *driver) restorable() topology.Step {
	step := d.get().Step
	if step == topology.Held && d.c.deps.Current().Format() > topology.Format1 {
		return topology.Open
	}
	return step
}

func (d *driver) resign(ctx context.Context, from *redis.Client) {
	ctx, cancel := context.WithTimeout(ctx, d.c.cfg.StepTimeout/10)
	defer cancel()
	if err := d.c.scripts.resign.Run(ctx, from, []string{d.lease}, d.token).Err(); err != nil {
		d.c.log.Debug("a driver's lease is left to its end", "server", d.h.From, "error", err)
	}
}

// mark brings the source's marker to at least step, and tells which one it has come to.
func (d *driver) mark(ctx context.Context, from *redis.Client, step topology.Step) (topology.Step, error) {
	t := d.c.deps.Current()
	m, err := d.c.changeMarker(ctx, from, d.h.From, func(m topology.Marker) topology.Marker {
		return forward(m, max(t.Epoch, d.h.Since), d.h.Since, step, liveAt(t, d.h.From))
	})
	if err != nil {
		return step, err
	}
	step = m.Steps[d.h.Since]
	d.reached(step)
	return step, nil
}

// markOwners sees to it that all who get keys know of t's epoch: from then on nothing that was meant for an earlier one can happen there.
func (d *driver) markOwners(ctx context.Context, t *topology.Topology) error {
	for _, to := range targetsOf(t, d.h) {
		client, err := d.c.client(t, to, "")
		if err == nil {
			err = d.c.raise(ctx, client, to, t.Epoch)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// steps takes a hand-over of format 1 from where it is to its end, and stays there until ctx ends.
func (d *driver) steps(ctx context.Context, from *redis.Client) error {
	at, err := d.mark(ctx, from, topology.Open)
	if at == topology.Open && err == nil {
		err = d.awaitDecision(ctx)
	}
	if at == topology.Open && err == nil {
		err = d.heardOfLater(ctx, from)
	}
	if at == topology.Open && err == nil {
		err = d.awaitAllReplicas(ctx, from) // after the switch, commands would fail for them
		failpoint.At(failpoint.KeysOpen)
	}
	tagged := at == topology.Held // an earlier driver may have been carrying them
	if at == topology.Open && err == nil {
		tagged, err = d.anyTagged(ctx, from)
	}
	for err == nil && at < topology.Handed {
		if err := d.markOwners(ctx, d.c.deps.Current()); err != nil {
			return err
		}
		next, patience := topology.Held, d.c.cfg.HearPatience
		if at == topology.Held {
			failpoint.At(failpoint.KeysHeld)
			next, patience = topology.Handed, d.c.cfg.HoldPatience
		}
		hinders := func(caller topology.Caller) bool { return caller.Hinders(d.h, next) }
		if err := d.c.rollCall(ctx, from, d.h.From, patience, hinders); err != nil {
			return err
		}
		if next == topology.Handed && tagged {
			d.carryTags(ctx, from)
		}
		at, err = d.mark(ctx, from, next)
	}
	if err != nil {
		return err
	}
	failpoint.At(failpoint.KeysSwitched)
	for {
		t, err := d.empty(ctx, from)
		if err != nil {
			return err
		}
		d.set(func(p *Progress) { p.Done = true })
		d.c.metrics.step.WithLabelValues(d.h.From).Set(float64(topology.Handed) + 1)
		for includes(t, d.c.deps.Current(), d.h) {
			if f := d.c.deps.Carried; f != nil {
				f(d.h)
			}
			if wait.Sleep(ctx, d.c.cfg.Asserting) != nil {
				return ctx.Err()
			}
		}
		d.set(func(p *Progress) { p.Done = false })
	}
}

// empty goes through the source until nothing is found there, and returns the topology by which that is so.
func (d *driver) empty(ctx context.Context, from *redis.Client) (*topology.Topology, error) {
	for round := 0; ; round++ {
		t := d.c.deps.Current()
		if err := d.markOwners(ctx, t); err != nil {
			return nil, err
		}
		found, err := d.round(ctx, from, t, round)
		if err != nil && !isLag(err) {
			return nil, err
		}
		if err := d.awaitAllReplicas(ctx, from); err != nil {
			return nil, err
		}
		// Nothing is added to what was lost, so one look at all of it that finds nothing is the end.
		if found == 0 && d.c.deps.Current() == t {
			return t, nil
		}
	}
}

// heardOfLater is an error while the source has heard of a later topology than this sidecar: who uses it by that one may know nothing of the hand-over, and would be in its way.
func (d *driver) heardOfLater(ctx context.Context, from *redis.Client) error {
	ctx, cancel := context.WithTimeout(ctx, d.c.cfg.StepTimeout)
	defer cancel()
	m, _, err := readMarker(ctx, from)
	if err == nil && m.Epoch > d.c.deps.Current().Epoch {
		err = d.c.newer(m.Epoch)
	}
	return serverError(d.h.From, err)
}

// decisionPause is between two looks whether the topology counts.
const decisionPause = 100 * time.Millisecond

// awaitDecision waits until it is known that the topology counts which has the hand-over. The source serves meanwhile. What was carried by a topology that is
// displaced afterwards would be lost: by the other one it is looked for where it was.
func (d *driver) awaitDecision(ctx context.Context) error {
	for {
		t := d.c.deps.Current()
		if f := d.c.deps.Decided; f == nil || slices.Contains(t.Handovers, d.h) && f(ctx) && d.c.deps.Current() == t {
			return nil
		}
		if wait.Sleep(ctx, decisionPause) != nil {
			return context.Cause(ctx)
		}
	}
}
