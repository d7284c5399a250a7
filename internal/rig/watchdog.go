package rig

import (
	"context"
	"fmt"
	"time"
)

// A watchdog ends a context when a program has stalled. It is a writer for the program's output, which counts as
// progress: on a slow machine, a command that waits for a move may advance for longer than any other wait lasts.
type watchdog struct {
	silence time.Duration
	timer   *time.Timer
}

// watch returns a context that ends after silence without output, and after total in any case. Its cause says which.
func watch(parent context.Context, silence, total time.Duration) (_ context.Context, _ watchdog, stop func()) {
	bounded, release := context.WithTimeoutCause(parent, total, fmt.Errorf("still running after %v", total))
	ctx, cancel := context.WithCancelCause(bounded)
	timer := time.AfterFunc(silence, func() { cancel(fmt.Errorf("no output for %v", silence)) })
	return ctx, watchdog{silence, timer}, func() {
		timer.Stop()
		release()
	}
}

func (w watchdog) Write(output []byte) (int, error) {
	w.timer.Reset(w.silence)
	return len(output), nil
}
