package slots

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
)

// The names of the builds that the runner makes before the first test.
const (
	Program        = "ringside"
	FailingProgram = "ringside-failpoint"
)

// Build compiles the main package in dir, unless the run has a binary of that name, and returns the binary's path.
func (d Dir) Build(name, dir string, flags ...string) (path string, err error) {
	release, err := d.Lock(name)
	if err != nil {
		return "", err
	}
	defer release()
	path = d.Path(name)
	if _, err := os.Stat(path); err == nil {
		return path, nil
	}
	// -w leaves out what only debuggers need, which is most of the time of linking.
	cmd := exec.Command("go", slices.Concat([]string{"build", "-buildvcs=false", "-ldflags=-w", "-o", path}, flags)...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("go build in %s: %w\n%s", dir, err, out)
	}
	return path, nil
}
