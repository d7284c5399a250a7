package systemtest

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"syscall"
	"time"

	"ringside/internal/failpoint"
	"ringside/internal/rig"
	"ringside/shard"
)

// An aimedFault strikes while the driver of a move is held before a step of a cut-over.
type aimedFault struct {
	what  string
	steps []shard.MoveStep // one of them is drawn
	// late lets all sidecars wait before they change a shard's view, so that they do so by a topology that is outdated.
	late bool
	// strike begins the fault, and returns what ends it. The driver goes on in between.
	strike func(s *schedule, driver *rig.Sidecar, rnd *rand.Rand) (end func() error, err error)
}

var (
	// heldSteps are those before which both shards hold their views.
	heldSteps = []shard.MoveStep{
		shard.MoveFreeze, shard.MoveSettle, shard.MoveClose, shard.MoveCommit,
		shard.MoveGive, shard.MovePublish, shard.MoveRelease,
	}
	// committedSteps lie between the commit and the new map. A driver that waits before an earlier step starts over.
	committedSteps = []shard.MoveStep{shard.MoveGive, shard.MovePublish}

	ringBeforeMap = aimedFault{"the ring changes before the new map", committedSteps, true, (*schedule).reweigh}
	aimedFaults   = []aimedFault{
		ringBeforeMap,
		{"a sidecar misses the new map, and another its caches", committedSteps, false, (*schedule).missMap},
		{"the driver waits in a cut-over", heldSteps, false, (*schedule).keepWaiting},
		ringBeforeMap, // twice: it has the most ways to go wrong
		{"a sidecar is paused in a cut-over", heldSteps, false, (*schedule).pauseAny},
		{"the keyspace is flushed in a cut-over", heldSteps, true, (*schedule).flushHeld},
		{"the driver is killed in a cut-over", heldSteps, false, (*schedule).killDriver},
		{"a cache server fails in a cut-over", committedSteps, true, (*schedule).failCache},
	}
)

// unhurtCutOvers is how many cut-overs pass between two aimed faults, each of which holds the moves up for seconds.
const unhurtCutOvers = 4

// aimInTurn returns a lane that lets the faults strike in turn, with so many cut-overs between them.
func aimInTurn(faults []aimedFault, gap int) func(*schedule, *rand.Rand) (string, error) {
	turn, due := 0, 0
	return func(s *schedule, rnd *rand.Rand) (string, error) {
		for s.p.logged(loggedCutOver) < due {
			if !s.pause(askAgain) {
				return "the run has ended", nil
			}
		}
		defer func() { due = s.p.logged(loggedCutOver) + gap }()
		fault := faults[turn%len(faults)]
		turn++
		step := fault.steps[rnd.IntN(len(fault.steps))]
		err := s.aim(fault, step, rnd)
		return fmt.Sprintf("%s: before %v", fault.what, step), errors.Join(err, s.orderAt(nil, s.p.c.Sidecars...))
	}
}

// actWithin is how soon a sidecar acts on a new topology. It first waits up to a second for its peers to have it.
const actWithin = 1200 * time.Millisecond

// aim holds the next driver that comes to a step, and strikes. It leaves orders behind.
func (s *schedule) aim(fault aimedFault, step shard.MoveStep, rnd *rand.Rand) error {
	driver, err := s.holdDriver(step)
	if err != nil {
		return err
	}
	during := pointOrders{}
	if fault.late {
		during[failpoint.Advancing] = failpoint.Order{Sleep: 1500 + rnd.IntN(500)}
	}
	if err := s.orderAt(during, s.others(driver)...); err != nil {
		return err
	}
	end, err := fault.strike(s, driver, rnd)
	if fault.late {
		s.pause(actWithin)
	}
	err = errors.Join(err, s.orderAt(during, driver)) // it goes on
	s.pause(between(rnd, second/2, 3*second/2))
	if end != nil {
		err = errors.Join(err, s.orderAt(nil, s.p.c.Sidecars...), end())
	}
	return err
}

func (s *schedule) others(but *rig.Sidecar) []*rig.Sidecar {
	return slices.DeleteFunc(slices.Clone(s.p.c.Sidecars), func(a *rig.Sidecar) bool { return a == but })
}

type pointOrders = map[failpoint.Point]failpoint.Order

// orderAt replaces what some sidecars do at their points.
func (s *schedule) orderAt(at pointOrders, sidecars ...*rig.Sidecar) error {
	var errs []error
	for _, a := range sidecars {
		errs = append(errs, s.p.network.order(a.Name, func(o *failpoint.Orders) {
			clear(o.At)
			maps.Copy(o.At, at)
		}))
	}
	return errors.Join(errs...)
}

// holdDriver returns the first sidecar that comes to a step of a move. It waits there until it gets other orders.
func (s *schedule) holdDriver(step shard.MoveStep) (*rig.Sidecar, error) {
	held := func(a *rig.Sidecar) string { return s.p.network.file(a.Name) + failpoint.Held }
	for _, a := range s.p.c.Sidecars {
		if err := os.RemoveAll(held(a)); err != nil {
			return nil, err
		}
	}
	hold := pointOrders{failpoint.BeforeMove(step.String()): {Hold: true}}
	if err := s.orderAt(hold, s.p.c.Sidecars...); err != nil {
		return nil, err
	}
	for end := time.Now().Add(moveWithin); time.Now().Before(end) && s.pause(20*time.Millisecond); {
		for _, a := range s.p.c.Sidecars {
			if _, err := os.Stat(held(a)); err == nil {
				return a, nil
			}
		}
	}
	return nil, errors.New("no driver has come to that step")
}

// reweigh commits a ring change that gives many rows another cache server.
func (s *schedule) reweigh(*rig.Sidecar, *rand.Rand) (func() error, error) {
	_, err := s.weigh()
	return nil, err
}

// missMap cuts one sidecar off from gossip and the catalog, so that it keeps the former map. Another one reaches no
// cache server, so its writes of the moved rows leave their entries behind.
func (s *schedule) missMap(driver *rig.Sidecar, rnd *rand.Rand) (func() error, error) {
	others := s.others(driver)
	i, network := rnd.IntN(2), s.p.network
	behind, writer := others[i], others[1-i]
	links := []*rig.Relay{network.link(behind.Name, s.p.c.Shards[0].Name)}
	links[0].Hold(rig.ToServer, rig.ToClient)
	for _, c := range s.p.c.Caches {
		link := network.link(writer.Name, c.Name)
		link.Refuse()
		links = append(links, link)
	}
	end := func() error {
		for _, link := range links {
			link.Heal()
		}
		return network.order(behind.Name, func(o *failpoint.Orders) { o.NoPeers = false })
	}
	return end, network.order(behind.Name, func(o *failpoint.Orders) { o.NoPeers = true })
}

// keepWaiting lets the driver wait, at times for longer than writes may be blocked, and than a view is trusted.
func (s *schedule) keepWaiting(_ *rig.Sidecar, rnd *rand.Rand) (func() error, error) {
	s.pause(between(rnd, 20*time.Millisecond, second))
	return nil, nil
}

// pauseAny stops a sidecar, which may be the driver. Another one sleeps through the cut-over, with requests under way.
func (s *schedule) pauseAny(_ *rig.Sidecar, rnd *rand.Rand) (func() error, error) {
	a := s.any(rnd)
	return func() error { return a.Signal(syscall.SIGCONT) }, a.Signal(syscall.SIGSTOP)
}

// flushHeld begins a flush, which cannot end before the cut-over has.
func (s *schedule) flushHeld(_ *rig.Sidecar, rnd *rand.Rand) (func() error, error) {
	admin, ended := s.any(rnd), make(chan error, 1)
	go func() { ended <- s.command(admin, []string{"flush", "user"}) }()
	return func() error { return <-ended }, nil
}

// failCache hurts a cache server. If that lasts, the sidecars change the ring by themselves.
func (s *schedule) failCache(_ *rig.Sidecar, rnd *rand.Rand) (func() error, error) {
	_, err := s.hurtRedis(rnd)
	return nil, err
}

// killDriver leaves the cut-over to the next driver.
func (s *schedule) killDriver(driver *rig.Sidecar, _ *rand.Rand) (func() error, error) {
	return func() error { return s.startSidecar(driver) }, driver.Kill()
}
