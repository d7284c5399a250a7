package operator

import (
	"context"
	"errors"
	"net"
	"time"

	"ringside/internal/wait"
)

// recheckPause is the time between a check that has timed out and its repetition.
const recheckPause = 100 * time.Millisecond

// repeatOnTimeout calls check again while it times out, until ctx ends, and returns its last error. The limit
// connect_timeout is short for the sake of clients, and a busy machine can exceed it; an operator's change can wait.
func repeatOnTimeout(ctx context.Context, check func() error) error {
	for {
		err := check()
		if cause, ok := errors.AsType[net.Error](err); !ok || !cause.Timeout() {
			return err
		}
		if wait.Sleep(ctx, recheckPause) != nil {
			return err
		}
	}
}
