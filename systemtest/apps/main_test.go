package apps

import (
	"errors"
	"os"
	"testing"

	"ringside/internal/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }

// Each of these prepares something when the first test asks for it, and returns its path.
var (
	nodeApps = rig.Shared(func(t testing.TB) string {
		dir := t.TempDir()
		rig.Must(t, os.CopyFS(dir, os.DirFS("testdata/node")))
		rig.Command{Dir: dir, Timeout: 5 * rig.Limit}.Run(t, "npm", "ci", "--prefer-offline", "--ignore-scripts",
			"--omit=optional", "--no-audit", "--no-fund", "--no-update-notifier").Succeeds()
		return dir
	})
	ruby   = interpreter("ruby", "-e", `gem "sidekiq"`)
	python = interpreter("python3", "-c", "import celery, redis")
)

// interpreter finds the interpreter that can load a library: the one in PATH, or else the system's, for which the
// system's packages are installed. scripts/setup tries the same two.
func interpreter(name, flag, probe string) func(testing.TB) string {
	return rig.Shared(func(t testing.TB) string {
		var errs []error
		for _, path := range []string{name, "/usr/bin/" + name} {
			err := rig.Command{}.Run(t, path, flag, probe).Err()
			if err == nil {
				return path
			}
			errs = append(errs, err)
		}
		t.Fatalf("`make soak` installs the libraries: %v", errors.Join(errs...))
		return ""
	})
}
