package adminclient

import (
	"context"
	"time"

	"ringside/internal/wait"
)

// poller repeats one request until its answer ends a wait. A failed request is retried, since the sidecar may be
// restarting while the change goes on.
type poller[T any] struct {
	fetch func(context.Context) (Answer[T], error)
	// done reports whether the wait is over. An error ends it too.
	done func(Answer[T]) (bool, error)

	// The errors of the three other ways in which a wait ends.
	interrupted error                   // the context has ended
	unreachable func(cause error) error // requests have failed for Client.maxSilence
	expired     func(latest T) error    // the limit has passed
}

func (p poller[T]) run(ctx context.Context, c *Client, w Wait) error {
	if w.End != nil {
		defer w.End()
	}
	began := time.Now()
	answered := began
	for {
		answer, err := p.fetch(ctx)
		switch {
		case ctx.Err() != nil:
			return p.interrupted
		case err != nil && time.Since(answered) > c.maxSilence:
			return p.unreachable(err)
		case err == nil:
			answered = time.Now()
			if done, err := p.done(answer); done || err != nil {
				return err
			}
		}
		if time.Since(began) > w.Limit {
			return p.expired(answer.Value)
		}
		_ = wait.Sleep(ctx, c.pollInterval)
	}
}

// Wait configures a wait that reports its progress.
type Wait struct {
	Limit    time.Duration        // how long to wait at most; the change goes on regardless
	Progress func(summary string) // called after each successful poll
	End      func()               // called after the last poll, so that other output may follow; may be nil
}
