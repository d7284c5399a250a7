package rig

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

func TestWatchdogCountsOutputAsProgress(t *testing.T) {
	for _, c := range []struct {
		lines int // one each minute
		want  string
	}{
		{0, "2m0s: no output for 2m0s"},
		{3, "5m0s: no output for 2m0s"},
		{20, "10m0s: still running after 10m0s"},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			ctx, progress, stop := watch(t.Context(), 2*time.Minute, 10*time.Minute)
			defer stop()
			for minute := range c.lines {
				time.AfterFunc(time.Duration(minute+1)*time.Minute, func() { fmt.Fprintln(progress, "copying") })
			}
			<-ctx.Done()
			if got := fmt.Sprintf("%v: %v", time.Since(began), context.Cause(ctx)); got != c.want {
				t.Errorf("%d lines: ended at %s, want %s", c.lines, got, c.want)
			}
		})
	}
}

func TestAKilledCommandSaysWhy(t *testing.T) {
	r := Command{Timeout: time.Millisecond}.Run(t, "sleep", "600")
	if r.Code != -1 || !ContainsAll(r.Stderr, "1ms") {
		t.Error(r)
	}
}
