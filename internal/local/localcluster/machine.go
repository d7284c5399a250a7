package localcluster

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"ringside/internal/local/realpg"
	"ringside/internal/local/realredis"
)

// CheckMachine says why the cluster cannot run here: a server is not installed, or a port is taken. It starts nothing.
func CheckMachine(ctx context.Context, o Options) error {
	if err := installAdvice(realredis.Installed(), realpg.Installed(ctx)); err != nil {
		return err
	}
	if err := checkPorts(o.BasePort, o, 0); err != nil {
		return fmt.Errorf("%w: stop the demo that is running, or choose another --base-port", err)
	}
	return nil
}

// installAdvice makes one error of the searches for both servers, so that one installation is enough.
func installAdvice(redis, postgres error) error {
	var names, debian, homebrew []string
	if errors.Is(redis, realredis.ErrNotInstalled) {
		names, debian, homebrew = []string{"Redis (redis-server)"}, []string{"redis-server"}, []string{"redis"}
	}
	if errors.Is(postgres, realpg.ErrNotInstalled) {
		names = append(names, "PostgreSQL (initdb, postgres)")
		debian, homebrew = append(debian, "postgresql"), append(homebrew, "postgresql@17")
	}
	if len(names) == 0 {
		return errors.Join(redis, postgres)
	}
	return fmt.Errorf("the demo runs real servers, and cannot find %s. To install what is missing:\n"+
		"  Debian, Ubuntu: sudo apt-get install %s\n"+
		"  Homebrew:       brew install %s",
		strings.Join(names, " or "), strings.Join(debian, " "), strings.Join(homebrew, " "))
}
