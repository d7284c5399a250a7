package operator

import (
	"context"
	"fmt"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyTimeoutsAreRepeated(t *testing.T) {
	timeout := fmt.Errorf("INFO: %w", os.ErrDeadlineExceeded)
	for name, results := range map[string][]error{
		"passes":        {nil},
		"slow at first": {timeout, context.DeadlineExceeded, nil},
		"refused":       {timeout, syscall.ECONNREFUSED},
		"out of time":   {timeout, timeout, timeout},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			defer cancel()
			calls := 0
			err := repeatOnTimeout(ctx, func() error {
				time.Sleep(time.Second)
				calls++
				return results[calls-1]
			})
			if calls != len(results) || err != results[calls-1] {
				t.Errorf("%s: %v after %d calls", name, err, calls)
			}
		})
	}
}
