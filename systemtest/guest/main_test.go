package guest

import (
	"errors"
	"flag"
	"log"
	"os"
	"path/filepath"
	"testing"

	"go.uber.org/goleak"

	"ringside/internal/localcluster"
	"ringside/internal/realpg"
)

const moduleRoot = "../.."

// binary is the program under test. It is process-wide because tests and TestMain share no other place.
var binary string

// withProgram runs the tests while the program is there.
type withProgram struct{ m *testing.M }

func TestMain(m *testing.M) { goleak.VerifyTestMain(realpg.Main(withProgram{m})) }

func (w withProgram) Run() int {
	dir, err := os.MkdirTemp("", "ringside-guest-")
	if err != nil {
		log.Print(err)
		return 1
	}
	defer os.RemoveAll(dir)
	binary = filepath.Join(dir, "ringside")
	// The tests mostly wait, so more of them run at a time than there are processors. An explicit -parallel wins.
	if err := errors.Join(flag.Set("test.parallel", "4"), localcluster.Build(moduleRoot, binary)); err != nil {
		log.Print(err)
		return 1
	}
	return w.m.Run()
}
