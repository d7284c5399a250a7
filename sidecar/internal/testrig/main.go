package testrig

import (
	"fmt"
	"os"
	"testing"
	"time"

	"go.uber.org/goleak"

	"ringside/internal/realpg"
)

// Main runs a package's tests with a shared PostgreSQL server, and fails them if a goroutine is left.
func Main(m *testing.M) {
	code := realpg.Main(m).Run()
	if code == 0 {
		// A go-redis pool whose server was down notices only once a second that it has been closed.
		err := goleak.Find()
		for deadline := time.Now().Add(time.Minute); err != nil && time.Now().Before(deadline); {
			err = goleak.Find()
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			code = 1
		}
	}
	os.Exit(code)
}
