package unique

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"ringside/internal/each"
	"ringside/internal/wait"
)

// The pause before a blocked call is repeated doubles from the first of these to the second.
const (
	firstPause = time.Millisecond
	lastPause  = 40 * time.Millisecond
)

// ErrStrays means that a statement has written rows which their shard does not own. See Check.NoStrays.
var ErrStrays = errors.New("the statement has written a row on another shard than its own")

// Check is one attempt to check the rows of a statement, or of a transaction. Set its fields before use.
type Check struct {
	Scope  *Scope
	Caller Caller
	// Later says that the rows are those which earlier checks have kept for deferrable constraints.
	Later bool
	// Final says that the commit follows, so that all constraints are due. Otherwise Modes say which are.
	Final bool
	Modes []Mode
	// Patience is how long the writer waits for one on an earlier shard before it yields.
	Patience time.Duration
	// NoStrays makes it an error to have written a row of another shard. Otherwise that is left to the guard.
	NoStrays bool
	// Drawn are the columns in which the inserted rows have only ids that the sidecar has drawn.
	Drawn []Drawn

	// Kept is set by Run: the shards that have kept rows for a check with Later.
	Kept []string
	// Probed is set by Run if there were rows.
	Probed bool
}

// Take returns the call that must follow the statement in a session that has run it.
func (c *Check) Take(shard string) Call {
	return c.Scope.call(shard, Inside, request{Op: "take", Later: c.Later, Final: c.Final})
}

// Recall is Run for the rows of some shards that have the ids of c.Drawn, and have had no probe.
func (c *Check) Recall(shards []string) error {
	var recalls, takes []Call
	for _, shard := range shards {
		recalls = append(recalls, c.Scope.call(shard, Inside, request{Op: "recall", Drawn: c.Drawn}))
		takes = append(takes, c.Take(shard))
	}
	if _, err := c.Scope.cluster.askUnblocked(c.Caller, recalls); err != nil {
		return err
	}
	taken, err := c.Caller.Call(takes)
	if err != nil {
		return err
	}
	return c.Run(takes, taken)
}

// Run is given the calls of Take and their answers. It returns nil if the rows conflict with none on another shard.
// Besides the errors of the Caller there are *Violation, *Yield, *MovedError, *origin.UniqueRefusal and ErrStrays.
func (c *Check) Run(takes []Call, encoded [][]byte) error {
	cluster := c.Scope.cluster
	taken, err := cluster.decode(c.Caller, takes, encoded)
	for pause := time.Duration(0); err == nil; {
		var batches []batch
		var more []Call
		for i, a := range taken {
			if a.Strays && c.NoStrays {
				return ErrStrays
			}
			batches = append(batches, a.Batches...)
			if a.More || a.Blocked {
				takes[i].Blocked = a.Blocked
				more = append(more, takes[i])
			}
			if a.Later && !slices.Contains(c.Kept, takes[i].Shard) {
				c.Kept = append(c.Kept, takes[i].Shard)
			}
		}
		if len(batches) > 0 {
			c.Probed, err = true, c.probe(batches)
		} else if len(more) > 0 {
			pause = wait.Backoff(pause, firstPause, lastPause)
			err = c.Caller.Sleep(pause)
		}
		if err != nil || len(more) == 0 {
			break
		}
		takes = more
		taken, err = cluster.ask(c.Caller, takes)
	}
	return err
}

// probe is a call with the batches that it asks about.
type probe struct {
	Call
	batches []batch
}

// probes returns one for each shard that has not got the rows; with all, for each that owns any. The batches of later
// shards come first, so that a writer which has to yield learns of it.
func (c *Check) probes(batches []batch, all bool) (probes []probe) {
	slices.SortStableFunc(batches, func(a, b batch) int { return cmp.Compare(b.source, a.source) })
	for _, shard := range c.Scope.Shards {
		asked := slices.DeleteFunc(slices.Clone(batches), func(b batch) bool { return b.source == shard && !all })
		if len(asked) > 0 {
			r := request{Op: "probe", Batches: asked, Later: c.Later, Final: c.Final, Modes: c.Modes}
			probes = append(probes, probe{c.Scope.call(shard, Either, r), asked})
		}
	}
	return probes
}

func (c *Check) probe(batches []batch) error {
	if err := c.Scope.cluster.marks.raise(c, batches); err != nil {
		return err
	}
	for i := range batches {
		batches[i].IDs = batchIDs{}
	}
	probes := c.probes(batches, false)
	var pause, behind time.Duration
	for len(probes) > 0 {
		blocked, yields, err := c.round(probes)
		switch {
		case err != nil || len(blocked) == 0:
			return err
		case yields && behind >= c.Patience:
			return &Yield{check: c, batches: batches, blocked: blocked}
		}
		if pause = wait.Backoff(pause, firstPause, lastPause); yields {
			behind += pause
		}
		if err := c.Caller.Sleep(pause); err != nil {
			return err
		}
		probes = blocked
		setBlocked(probes, !yields)
	}
	return nil
}

func setBlocked(probes []probe, blocked bool) {
	for i := range probes {
		probes[i].Blocked = blocked
	}
}

// round sends each probe once, and returns those that are blocked. yields says that one of them is on an earlier shard
// than its rows. Of several violations it returns the one that a single server would most likely meet first.
func (c *Check) round(probes []probe) (blocked []probe, yields bool, err error) {
	calls := each.Map(probes, func(p probe) Call { return p.Call })
	answers, err := c.Scope.cluster.ask(c.Caller, calls)
	if err != nil {
		return nil, false, err
	}
	var first *Violation
	for i, p := range probes {
		switch a := answers[i]; {
		case a.Blocked:
			blocked, yields = append(blocked, p), yields || p.Shard < p.batches[a.Batch].source
		case a.Violation == nil:
		case first == nil || cmp.Or(cmp.Compare(a.Violation.Row, first.Row), cmp.Compare(a.Violation.Rank, first.Rank)) < 0:
			first = a.Violation
		}
	}
	if first != nil {
		return nil, false, first
	}
	return blocked, yields, nil
}

// Yield is the error of a writer that has met the uncommitted row of one on an earlier shard, which may be waiting for
// this one's. It must undo its statement, and then call Await or Outcome.
type Yield struct {
	check   *Check
	batches []batch
	blocked []probe
}

func (y *Yield) Error() string { return "another transaction is writing the same value" }

// Shard returns that of the other writer.
func (y *Yield) Shard() string { return y.blocked[0].Shard }

// Await returns when the other writer has ended, so that the statement can be repeated.
func (y *Yield) Await() error {
	_, err := y.await(y.blocked)
	if _, violated := errors.AsType[*Violation](err); violated { // the statement may free that value itself
		return nil
	}
	return err
}

// Outcome is Await for a statement that only inserts, and cannot be repeated. It returns the *Violation that the
// statement would have had, or nil if it would have passed.
func (y *Yield) Outcome() error {
	for { // the writer that it waits for may yield to a third one
		if waited, err := y.await(y.check.probes(y.batches, true)); err != nil || !waited {
			return err
		}
	}
}

func (y *Yield) await(probes []probe) (waited bool, err error) {
	for pause := time.Duration(0); ; waited = true {
		if probes, _, err = y.check.round(probes); err != nil || len(probes) == 0 {
			return waited, err
		}
		setBlocked(probes, true)
		pause = wait.Backoff(pause, firstPause, lastPause)
		if err := y.check.Caller.Sleep(pause); err != nil {
			return true, err
		}
	}
}

// askUnblocked is ask that repeats all calls while one is blocked.
func (c *Cluster) askUnblocked(caller Caller, calls []Call) ([]answer, error) {
	for pause := time.Duration(0); ; {
		answers, err := c.ask(caller, calls)
		if err != nil || !slices.ContainsFunc(answers, func(a answer) bool { return a.Blocked }) {
			return answers, err
		}
		for i, a := range answers {
			calls[i].Blocked = a.Blocked
		}
		pause = wait.Backoff(pause, firstPause, lastPause)
		if err := caller.Sleep(pause); err != nil {
			return nil, err
		}
	}
}
