package sql

import (
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9/logging"
	"go.uber.org/goleak"

	"ringside/internal/localcluster"
	"ringside/internal/realpg"
)

const (
	moduleRoot = "../.."
	// waitLimit bounds every wait. Only a failing test reaches it, however busy the machine is.
	waitLimit = 3 * time.Minute
)

// scratch is the folder of what is built and installed once. It is process-wide because tests and TestMain share no
// other place.
var scratch string

type tests struct{ m *testing.M }

func TestMain(m *testing.M) { goleak.VerifyTestMain(realpg.Main(tests{m})) }

// Run runs the tests and removes what they shared.
func (r tests) Run() int {
	logging.Disable() // go-redis would print each dial of a sidecar that a test has stopped
	err := prepareProcess()
	code := 1
	if err == nil {
		code = r.m.Run()
	}
	if err := errors.Join(err, stopShared(), os.RemoveAll(scratch)); err != nil {
		log.Print(err)
		return 1
	}
	return code
}

func prepareProcess() (err error) {
	if scratch, err = os.MkdirTemp("", "ringside-sql-"); err != nil {
		return err
	}
	if os.Getenv(realpg.TemplatesVar) == "" { // each shard is a server, and one initdb is enough for all
		err = os.Setenv(realpg.TemplatesVar, scratch)
	}
	// A test keeps a processor busy, and a cut-over that takes over 250 ms is undone. So -parallel keeps its default.
	return err
}

// program returns the path of ringside.
var program = prepared(func() (string, error) {
	path := filepath.Join(scratch, "ringside")
	return path, errors.Join(localcluster.LookAtSources(moduleRoot), localcluster.Build(moduleRoot, path))
})

// prepared returns a function that prepares something when the first test asks for it, and returns its path.
func prepared(prepare func() (string, error)) func(testing.TB) string {
	once := sync.OnceValues(prepare)
	return func(t testing.TB) string {
		t.Helper()
		path, err := once()
		must(t, err)
		return path
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// eventually repeats check until it returns nil. At the limit the test fails with the last error.
func eventually(t testing.TB, check func() error) {
	t.Helper()
	limit := time.After(waitLimit)
	for err := check(); err != nil; err = check() {
		select {
		case <-limit:
			t.Fatalf("still after %v: %v", waitLimit, err)
		case <-time.After(25 * time.Millisecond):
		}
	}
}

// differ returns an error unless got is what is wanted.
func differ(what, got, want string) error {
	if got == want {
		return nil
	}
	return fmt.Errorf("%.300s\n got: %.2000s\nwant: %.2000s", what, got, want)
}
