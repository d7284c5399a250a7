package childproc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"time"
)

// portTries is how many ports OnSomePort tries.
const portTries = 5

// ErrPortTaken means that the port is served by a process that is not the one just started.
var ErrPortTaken = errors.New("another process answers on this port")

// Find returns the path of the first of these programs that is installed.
func Find(names ...string) (path string, found bool) {
	for _, name := range names {
		if path, err := exec.LookPath(name); err == nil {
			return path, true
		}
	}
	return "", false
}

// OnSomePort calls start with the wanted port. If that is 0, it tries a few free ones: another program may take a port
// before the server has bound it.
func OnSomePort(ctx context.Context, wanted int, start func(port int) error) error {
	if wanted != 0 {
		return start(wanted)
	}
	for try := 1; ; try++ {
		port, err := FreePort()
		if err != nil {
			return err
		}
		if err = start(port); err == nil || ctx.Err() != nil || try == portTries {
			return err
		}
	}
}

// Child is what AwaitReady needs of a Process.
type Child interface {
	Done() <-chan struct{}
	Err() error
	Output() string
}

// AwaitReady repeats ask until it succeeds or gives ErrPortTaken. It fails when the child or the context ends.
func AwaitReady(ctx context.Context, p Child, every time.Duration, ask func() error) error {
	for {
		err := ask()
		if err == nil || errors.Is(err, ErrPortTaken) {
			return err
		}
		select {
		case <-p.Done():
			return cmp.Or(p.Err(), fmt.Errorf("it has ended without an error: %s", p.Output()))
		case <-ctx.Done():
			return fmt.Errorf("not ready: %w; last try: %w; its last output:\n%s", context.Cause(ctx), err, p.Output())
		case <-time.After(every):
		}
	}
}
