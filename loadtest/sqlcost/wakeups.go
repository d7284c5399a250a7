package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// wakeUpsOf is how often the threads of a process have gone to sleep since its start. It reads /proc, as Linux has it.
func wakeUpsOf(pid int) (sum int64, _ error) {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", pid)) // the pattern is valid
	if len(threads) == 0 {
		return 0, fmt.Errorf("/proc has no thread of process %d", pid)
	}
	for _, path := range threads {
		status, err := os.ReadFile(path)
		if err != nil {
			return 0, err
		}
		_, switches, _ := strings.Cut(string(status), "\nvoluntary_ctxt_switches:")
		var n int64
		if _, err := fmt.Sscan(switches, &n); err != nil {
			return 0, fmt.Errorf("the context switches in %s: %w", path, err)
		}
		sum += n
	}
	return sum, nil
}
