package commit

import (
	"context"
	"time"

	"ringside/shard/origin"
	"ringside/sidecar/pgwire/internal/task"
)

// Acknowledgement is what must pass between a commit and telling the client of it.
type Acknowledgement struct {
	notBefore time.Time // until then a sidecar may serve a near copy of the committed rows; zero: none does
	waits     []func()  // return when no sidecar serves a copy that the commit could not delete
}

// Include adds what a report says must pass.
func (a *Acknowledgement) Include(r *origin.Report) {
	if t := r.NotBefore(); t.After(a.notBefore) {
		a.notBefore = t
	}
	a.waits = append(a.waits, r.Waits()...)
}

// Await holds no session. A request to cancel does not end it, since the transaction is committed.
func (a Acknowledgement) Await(t *task.Task, now func() time.Time) {
	for _, wait := range a.waits {
		t.Offload(func(context.Context) { wait() })
	}
	if !a.notBefore.IsZero() {
		t.WaitAtMost(a.notBefore.Sub(now()), func() bool { return t.Gone })
	}
}
