package replicas

import (
	"errors"
	"time"

	"ringside/internal/pgpool"
	"ringside/sidecar/pgwire/internal/sqlpool"
	"ringside/sidecar/pgwire/internal/task"
)

// loginPause is how long a user stays away from a replica whose settings differ. The pool renews sessions with outdated
// defaults within that time.
const loginPause = 5 * time.Second

var errNoSession = errors.New("has had no free session in time")

// login takes one user's sessions on one replica from the pool.
//
// A statement waits only briefly. Its request stays in the queue after that, since the pool opens sessions for a queue
// that does not drain, and learns from it whether the server admits the user.
type login struct {
	runner  *task.Runner
	pools   *sqlpool.Pools[*session]
	replica pgpool.Replica
	user    string

	abandoned   int   // requests in the queue for which no statement waits
	fault       error // of the last request, or the cause of the pause
	pausedUntil time.Time
}

// request is a place in the pool's queue.
type request struct {
	waiter  *task.Task // nil once it is abandoned
	done    bool
	session *session
	err     error
}

// obstacle returns why a statement would probably wait in vain, or nil. After a fault it has the pool try again.
func (l *login) obstacle() error {
	switch {
	case l.fault == nil && l.abandoned > 0:
		return errNoSession
	case l.fault != nil && l.abandoned == 0 && l.runner.Now().After(l.pausedUntil):
		l.abandon(l.enqueue(nil))
	}
	return l.fault
}

// pause keeps the user's statements away for loginPause.
func (l *login) pause(why error) {
	l.fault = why
	l.pausedUntil = l.runner.Now().Add(loginPause)
}

// acquire waits for a session, at most for limit.
func (l *login) acquire(t *task.Task, limit time.Duration) (*session, error) {
	if s, ok := l.pools.TryAcquire(l.replica.Name(), l.user, nil, nil); ok {
		return s, nil
	}
	r := l.enqueue(t)
	t.WaitAtMost(limit, func() bool { return r.done || t.Interrupted() != nil })
	if !r.done {
		l.abandon(r)
		return nil, errNoSession
	}
	return r.session, r.err
}

func (l *login) enqueue(waiter *task.Task) *request {
	r := &request{waiter: waiter}
	l.pools.Acquire(l.replica.Name(), l.user, func(s *session, err error) {
		*r = request{waiter: r.waiter, done: true, session: s, err: err}
		l.deliver(r)
	})
	return r
}

func (l *login) abandon(r *request) {
	r.waiter = nil
	l.abandoned++
}

// deliver takes a request that the pool has answered.
func (l *login) deliver(r *request) {
	if l.runner.Now().After(l.pausedUntil) {
		l.fault = r.err
	}
	if r.waiter != nil {
		r.waiter.Wake()
		return
	}
	l.abandoned--
	if r.err != nil {
		l.replica.Note(r.err)
		return
	}
	l.pools.Release(r.session)
}
