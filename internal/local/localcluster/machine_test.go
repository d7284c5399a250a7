package localcluster

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"

	"ringside/internal/local/realpg"
	"ringside/internal/local/realredis"
)

func TestMissingServersAreNamedOnceWithTheirPackages(t *testing.T) {
	const advice = "the demo runs real servers, and cannot find %s. To install what is missing:\n" +
		"  Debian, Ubuntu: sudo apt-get install %s\n  Homebrew:       brew install %s"
	for _, c := range []struct {
		redis, postgres error
		want            string
	}{
		{nil, nil, "<nil>"},
		{realredis.ErrNotInstalled, nil, fmt.Sprintf(advice, "Redis (redis-server)", "redis-server", "redis")},
		{nil, realpg.ErrNotInstalled, fmt.Sprintf(advice, "PostgreSQL (initdb, postgres)", "postgresql", "postgresql@17")},
		{realredis.ErrNotInstalled, realpg.ErrNotInstalled, fmt.Sprintf(advice,
			"Redis (redis-server) or PostgreSQL (initdb, postgres)", "redis-server postgresql", "redis postgresql@17")},
		{nil, errors.New("a variable names no program"), "a variable names no program"},
	} {
		if got := fmt.Sprint(installAdvice(c.redis, c.postgres)); got != c.want {
			t.Errorf("%v, %v:\n%s\nwant\n%s", c.redis, c.postgres, got, c.want)
		}
	}
}

func TestCheckMachine(t *testing.T) {
	o := DefaultOptions()
	base, reservation, err := ReserveBase(o)
	if err != nil {
		t.Fatal(err)
	}
	defer reservation.Close()
	o.BasePort = base
	if err := CheckMachine(t.Context(), o); err != nil {
		t.Fatal(err)
	}

	addr := fmt.Sprintf("127.0.0.1:%d", base+402)
	taken, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	got := fmt.Sprint(CheckMachine(t.Context(), o))
	if !strings.Contains(got, addr) || !strings.Contains(got, "--base-port") {
		t.Errorf("a port that is taken: %s", got)
	}

	t.Setenv("PATH", t.TempDir())
	t.Setenv("RINGSIDE_REDIS_SERVER", "")
	if got := fmt.Sprint(CheckMachine(t.Context(), o)); !strings.Contains(got, "apt-get install redis-server") {
		t.Errorf("without redis-server: %s", got)
	}
}
