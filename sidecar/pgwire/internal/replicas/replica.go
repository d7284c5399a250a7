package replicas

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"ringside/internal/pgpool"
	"ringside/sidecar/pgwire/internal/sqlpool"
	"ringside/sidecar/pgwire/internal/task"
)

var (
	errUntried = errors.New("has not been tried yet")
	errOverdue = fmt.Errorf("%w, or does not answer", pgpool.ErrBehind)
)

// replica is what one event loop knows of a standby.
type replica struct {
	source pgpool.Replica
	runner *task.Runner
	pools  *sqlpool.Pools[*session]
	logins map[string]*login // by user

	// distrust is why no statement waits for the replica. It is nil after a round that has succeeded in time.
	distrust error
	running  *round // whose question may have been sent; nil: none
	next     *round // that begins after it; nil: no statement waits for one

	heardAt time.Time // when the server last answered anything
	pinging bool
}

// round is one question to the primary, and the wait for the replica's replay. A statement never joins one that runs:
//
//  1. The primary gives its position.
//  2. A write commits, and is acknowledged.
//  3. A statement joins the round, and reads the old rows on the replica.
type round struct {
	waiters  []*task.Task
	done     bool
	replayed pgpool.Replayed
	waited   time.Duration // for the replica, after the primary's answer
	err      error
}

func (r *round) end(err error) {
	waiters := r.waiters
	r.waiters = nil
	r.done = true
	r.err = err
	for _, t := range waiters {
		t.Wake()
	}
}

func newReplica(source pgpool.Replica, runner *task.Runner, pools *sqlpool.Pools[*session]) *replica {
	return &replica{source: source, runner: runner, pools: pools, logins: map[string]*login{}, distrust: errUntried}
}

// obstacle returns why a user's statement must not wait for the replica, or nil. It starts the trial that may end that.
func (r *replica) obstacle(user string) error {
	if err := r.source.Want(); err != nil {
		return err
	}
	if r.distrust == nil {
		return r.login(user).obstacle()
	}
	if r.running == nil {
		r.start(&round{})
	}
	return r.distrust
}

func (r *replica) login(user string) *login {
	l := r.logins[user]
	if l == nil {
		l = &login{runner: r.runner, pools: r.pools, replica: r.source, user: user}
		r.logins[user] = l
	}
	return l
}

// run takes the steps of Reader.Run that follow the choice.
func (r *replica) run(q *Query) (Answer, error) {
	caughtUp := r.awaitRound(q.Task)
	if !caughtUp.done {
		return Answer{}, q.Task.Interrupted()
	}
	if caughtUp.err != nil {
		return Answer{}, caughtUp.err
	}
	l := r.login(q.User)
	s, err := l.acquire(q.Task, patience-caughtUp.waited)
	if err != nil {
		return Answer{}, err
	}
	x := &execution{query: q, replica: r, session: s}
	sent := r.runner.Now()
	answer, err := x.run(caughtUp.replayed)
	answer.RoundTrip = r.runner.Now().Sub(sent)
	if errors.Is(err, errOtherSettings) {
		l.pause(err)
	}
	return answer, err
}

// awaitRound returns a round that has begun after the call. It is done, unless the task was interrupted.
func (r *replica) awaitRound(t *task.Task) *round {
	if r.next == nil {
		r.next = &round{}
	}
	joined := r.next
	joined.waiters = append(joined.waiters, t)
	r.startNext()
	for !joined.done && t.Interrupted() == nil {
		t.Suspend()
	}
	joined.waiters = slices.DeleteFunc(joined.waiters, func(waiter *task.Task) bool { return waiter == t })
	return joined
}

func (r *replica) startNext() {
	if next := r.next; next != nil && r.running == nil {
		r.next = nil
		r.start(next)
	}
}

// start runs a round on a goroutine. The primary's time does not count against patience: a statement would have waited
// for a slow primary too, and that one needs its replicas most.
func (r *replica) start(current *round) {
	r.running = current
	r.runner.Go(func(ctx context.Context) {
		var markedAt time.Time
		var deadline *time.Timer
		replayed, err := r.source.CatchUp(ctx, func() {
			markedAt = time.Now()
			deadline = time.AfterFunc(patience, func() { r.runner.Submit(func() { r.expire(current) }) })
		})
		var waited time.Duration
		if deadline != nil {
			deadline.Stop()
			waited = time.Since(markedAt)
		}
		r.runner.Submit(func() { r.finish(current, replayed, waited, err) })
	})
	r.runner.Yield()
}

// expire sends the statements of a round that takes too long to the primary. The round itself goes on.
func (r *replica) expire(current *round) {
	if !current.done {
		r.giveUp(errOverdue)
		current.end(errOverdue)
	}
}

func (r *replica) finish(current *round, replayed pgpool.Replayed, waited time.Duration, err error) {
	r.running = nil
	switch {
	case err != nil:
		r.giveUp(err)
	case !current.done:
		r.distrust = nil
		r.heardAt = r.runner.Now()
	}
	r.startNext()
	if !current.done {
		current.replayed = replayed
		current.waited = waited
		current.end(err)
	}
}

// giveUp keeps statements from waiting for the replica, also those of the next round.
func (r *replica) giveUp(why error) {
	r.distrust = why
	if next := r.next; next != nil {
		r.next = nil
		next.end(why)
	}
}

// ping asks the server for a sign of life, which advances heardAt.
func (r *replica) ping() {
	if r.pinging {
		return
	}
	r.pinging = true
	r.runner.Go(func(ctx context.Context) {
		err := r.source.Ping(ctx)
		r.runner.Submit(func() {
			r.pinging = false
			if err == nil {
				r.heardAt = r.runner.Now()
			}
		})
	})
	r.runner.Yield()
}
