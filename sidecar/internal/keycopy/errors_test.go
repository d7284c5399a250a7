package keycopy

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"ringside/internal/local/realredis"
	"ringside/internal/rig"
)

func wantServerError(t *testing.T, err error, destination bool, text string) {
	t.Helper()
	e, ok := errors.AsType[*Error](err)
	if !ok || e.Destination != destination || !strings.Contains(errors.Unwrap(e).Error(), text) {
		t.Errorf("error %v, want %q with Destination %v", err, text, destination)
	}
}

func wantUnfit(t *testing.T, err error, kind string) {
	t.Helper()
	if e, ok := errors.AsType[*UnfitError](err); !ok || e.Key != key || e.Type != kind || e.Reason == "" {
		t.Errorf("error %v, want an UnfitError of type %s", err, kind)
	}
}

// K5.
func TestAbsentKey(t *testing.T) {
	p := newPair(t)
	p.reset(t)
	if result, err := p.stage(t, Options{}); err != nil || result != (Result{}) {
		t.Errorf("Stage = %+v, %v", result, err)
	}
	p.wantNothingStaged(t)
}

// K5.
func TestRefusalsNameTheServer(t *testing.T) {
	p := newPair(t)
	cases := map[string]struct {
		clients     func(t *testing.T) pair
		destination bool
		text        string
	}{
		"source denies TYPE": {
			func(t *testing.T) pair { return pair{restricted(t, p.from, "-type"), p.to} }, false, "NOPERM"},
		"source denies LRANGE": {
			func(t *testing.T) pair { return pair{restricted(t, p.from, "-lrange"), p.to} }, false, "NOPERM"},
		"source refuses the login": {
			func(t *testing.T) pair { return pair{restricted(t, p.from, "off"), p.to} }, false, "WRONGPASS"},
		"destination denies RPUSH": {
			func(t *testing.T) pair { return pair{p.from, restricted(t, p.to, "-rpush")} }, true, "NOPERM"},
		"destination denies PEXPIRE": {
			func(t *testing.T) pair { return pair{p.from, restricted(t, p.to, "-pexpire")} }, true, "NOPERM"},
		"destination is full": {
			func(t *testing.T) pair { run(t, p.to, "config set maxmemory 1"); return p }, true, "OOM"},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			run(t, p.to, "config set maxmemory 0")
			p.reset(t)
			run(t, p.from, "rpush K a")
			_, err := c.clients(t).stage(t, Options{})
			wantServerError(t, err, c.destination, c.text)
			p.wantNothingStaged(t)
		})
	}
}

func TestServerDiesBetweenPieces(t *testing.T) {
	for name, destination := range map[string]bool{"source": false, "destination": true} {
		t.Run(name, func(t *testing.T) {
			servers := map[bool]*realredis.Server{false: rig.Redis(t), true: rig.Redis(t)}
			p := pair{connect(t, servers[false].Addr()), connect(t, servers[true].Addr())}
			run(t, p.from, "setrange K 1000 x")
			_, err := p.stage(t, Options{PieceBytes: 100, OnPiece: func() { _ = servers[destination].Kill() }})
			wantServerError(t, err, destination, "")
		})
	}
}

// K1: keys often leave a server because it is full.
func TestSourceIsFullAndDeniesOptionalCommands(t *testing.T) {
	p := newPair(t)
	strict := restricted(t, p.from, "-memory", "-command")
	for kind, grow := range growers() {
		t.Run(kind, func(t *testing.T) {
			run(t, p.from, "config set maxmemory 0; flushall;"+times(1, 200, grow)+"config set maxmemory 1")
			if _, err := (pair{strict, p.to}).stage(t, Options{}); err != nil {
				t.Fatal(err)
			}
			if got, want := snapshot(t, p.to, staged), snapshot(t, p.from, key); !slices.Equal(got, want) {
				t.Errorf("the copy is %q, want %q", got, want)
			}
		})
	}
}

// K5.
func TestCanceledContext(t *testing.T) {
	p := newPair(t)
	run(t, p.from, "setrange K 1000 x")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	_, err := Stage(ctx, p.from, p.to, key, staged, Options{PieceBytes: 100, OnPiece: cancel})
	if err != context.Canceled {
		t.Errorf("error %v, want that of the context alone", err)
	}
	p.wantNothingStaged(t)
}

// K1.
func TestKeyIsNotStagedOntoItself(t *testing.T) {
	c := connect(t, rig.Redis(t).Addr())
	run(t, c, "set K value")
	if _, err := Stage(t.Context(), c, c, key, key, Options{}); !errors.Is(err, errSameName) {
		t.Errorf("error %v", err)
	}
	if ttl := do(t, c, "pttl", key); ttl != int64(-1) {
		t.Errorf("PTTL = %v", ttl)
	}
}

// A plain Redis 7 has no module, so the test changes the answer of TYPE.
func TestModuleTypeIsUnfit(t *testing.T) {
	p := newPair(t)
	p.reset(t)
	p.from = tapped(t, p.from, func(cmds []redis.Cmder, send func() error) error {
		defer cmds[len(cmds)-1].(*redis.StatusCmd).SetVal("ReJSON-RL")
		return send()
	})
	_, err := p.stage(t, Options{})
	wantUnfit(t, err, "ReJSON-RL")
	p.wantNothingStaged(t)
}
