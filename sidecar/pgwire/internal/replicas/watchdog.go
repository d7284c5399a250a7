package replicas

import (
	"errors"
	"time"

	"ringside/internal/evloop"
	"ringside/sidecar/pgwire/internal/task"
)

const (
	// firstPing is how long a statement runs before its replica is asked for a sign of life.
	firstPing = 5 * time.Millisecond
	// longestSilence bounds the time for such a sign.
	longestSilence = 500 * time.Millisecond
)

var errSilent = errors.New("does not answer")

// watchdog tells a slow statement from a replica that has stopped. It closes the statement's session in that case.
type watchdog struct {
	replica *replica
	session *session
	waiter  *task.Task // for the statement
	timer   *evloop.Timer
	began   time.Time
	pinged  time.Time // zero before the first ping
	struck  bool
}

func startWatchdog(r *replica, s *session, waiter *task.Task) *watchdog {
	w := &watchdog{replica: r, session: s, waiter: waiter, began: r.runner.Now()}
	w.timer = r.runner.AfterFunc(firstPing, w.tick)
	return w
}

func (w *watchdog) stop() { w.timer.Stop() }

func (w *watchdog) tick() {
	now := w.replica.runner.Now()
	if w.replica.heardAt.Before(w.pinged) {
		w.struck = true
		w.replica.giveUp(errSilent)
		w.session.Close()
		w.waiter.Wake()
		return
	}
	w.pinged = now
	w.replica.ping()
	w.timer.Reset(allowedSilence(now.Sub(w.began)))
}

// allowedSilence is the time for the answer to a ping. It grows with the statement's age, which the primary would have
// to spend again.
func allowedSilence(age time.Duration) time.Duration {
	return min(max(patience-firstPing, age/2), longestSilence)
}
