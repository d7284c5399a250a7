package gauge

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// WakeUps is how often the threads of a process have gone to sleep since its start. It reads /proc, as Linux has it.
func WakeUps(pid int) (sum int64, _ error) {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", pid)) // the pattern is valid
	if len(threads) == 0 {
		return 0, fmt.Errorf("/proc has no thread of process %d", pid)
	}
	for _, path := range threads {
		status, readErr := os.ReadFile(path)
		n, parseErr := parseStatus(status, "voluntary_ctxt_switches")
		if err := errors.Join(readErr, parseErr); err != nil {
			return 0, err
		}
		sum += n
	}
	return sum, nil
}
