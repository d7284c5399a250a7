package realpg

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

const askEvery = 10 * time.Millisecond

// ask succeeds if the postmaster of dir accepts connections (R1). Until then its file is missing, or another
// postmaster's, or half written.
func ask(dir string, pid int) error {
	file, err := os.ReadFile(filepath.Join(dir, "postmaster.pid"))
	if err == nil && !ready(string(file), pid) {
		return errors.New("it accepts no connections yet")
	}
	return err
}

// ready reads a postmaster.pid: the first line is the process id, the eighth says how far the server is.
func ready(file string, pid int) bool {
	lines := strings.Split(file, "\n")
	return len(lines) >= 8 && lines[0] == strconv.Itoa(pid) && strings.TrimSpace(lines[7]) == "ready"
}
