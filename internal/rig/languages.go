package rig

import (
	"errors"
	"os"
	"testing"
)

// Interpreter returns the interpreter that succeeds with the probe's arguments: the one in PATH, or else the system's,
// for which the system's packages are installed. scripts/setup tries the same two.
func Interpreter(t testing.TB, name string, probe ...string) string {
	t.Helper()
	var errs []error
	for _, path := range []string{name, "/usr/bin/" + name} {
		err := Command{}.Run(t, append([]string{path}, probe...)...).Err()
		if err == nil {
			return path
		}
		errs = append(errs, err)
	}
	t.Fatalf("`make soak` installs the library: %v", errors.Join(errs...))
	return ""
}

// NodeProject returns a copy of a directory, with the packages of its package-lock.json installed.
func NodeProject(t testing.TB, source string) string {
	t.Helper()
	dir := t.TempDir()
	Must(t, os.CopyFS(dir, os.DirFS(source)))
	Command{Dir: dir, Timeout: 5 * Limit}.Run(t, "npm", "ci", "--prefer-offline", "--ignore-scripts",
		"--omit=optional", "--no-audit", "--no-fund", "--no-update-notifier").Succeeds()
	return dir
}
