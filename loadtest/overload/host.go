package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"ringside/internal/local/localcluster"
	"ringside/sidecar"
	"ringside/sidecar/config"
)

// endWithin is longer than a sidecar takes to let its clients go.
const endWithin = 30 * time.Second

// host runs sidecars: in this process, or each as one of its own. 40 processes on two processors do little but wake up, and say nothing about the shards then.
type host struct {
	processes bool
	log       io.Writer
	running   map[string]*tenant // those in this process, by name
	rewrite   *strings.Replacer  // changes their configuration; may be nil
}

// tenant is a sidecar in this process.
type tenant struct {
	stop  context.CancelFunc
	ended chan error
}

// start starts sidecars at the same time and returns when all answer clients.
func (h *host) start(ctx context.Context, which []*localcluster.Sidecar) error {
	group, ctx := errgroup.WithContext(ctx)
	for _, s := range which {
		if h.processes {
			group.Go(func() error { return s.Start(ctx) })
			continue
		}
		t := &tenant{ended: make(chan error, 1)}
		h.running[s.Name] = t
		group.Go(func() error { return h.take(ctx, s, t) })
	}
	return group.Wait()
}

// take starts one sidecar here.
func (h *host) take(ctx context.Context, s *localcluster.Sidecar, t *tenant) error {
	own, stop := context.WithCancel(context.WithoutCancel(ctx))
	t.stop = stop
	run, err := h.create(s)
	if err != nil {
		t.ended <- nil
		return fmt.Errorf("sidecar %s: %w", s.Name, err)
	}
	go func() { t.ended <- run.Run(own) }()
	select {
	case <-run.Ready():
		return nil
	case err := <-t.ended:
		t.ended <- nil
		return fmt.Errorf("sidecar %s ended: %w", s.Name, err)
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (h *host) create(s *localcluster.Sidecar) (*sidecar.Sidecar, error) {
	text := s.Config()
	if h.rewrite != nil {
		text = h.rewrite.Replace(text)
	}
	if err := os.WriteFile(s.ConfigFile, []byte(text), 0o600); err != nil {
		return nil, err
	}
	cfg, err := config.Load(s.ConfigFile, os.Getenv)
	if err != nil {
		return nil, err
	}
	return sidecar.New(cfg, "overload", slog.New(slog.NewTextHandler(h.log, &slog.HandlerOptions{Level: slog.LevelError})))
}

// end ends sidecars and returns when they have. Of those that are processes every other one is killed.
func (h *host) end(ctx context.Context, which []*localcluster.Sidecar) error {
	for i, s := range which {
		var err error
		switch t := h.running[s.Name]; {
		case t != nil:
			t.stop()
		case i%2 == 0:
			err = s.Kill()
		default:
			err = s.Signal(syscall.SIGTERM)
		}
		if err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeoutCause(ctx, endWithin, fmt.Errorf("it does not end within %v", endWithin))
	defer cancel()
	for _, s := range which {
		var done <-chan struct{}
		var ended <-chan error
		if t := h.running[s.Name]; t != nil {
			ended = t.ended
		} else {
			done = s.Done()
		}
		select {
		case <-done:
		case err := <-ended:
			delete(h.running, s.Name)
			if err != nil {
				return fmt.Errorf("sidecar %s: %w", s.Name, err)
			}
		case <-ctx.Done():
			return fmt.Errorf("sidecar %s: %w", s.Name, context.Cause(ctx))
		}
	}
	return nil
}

// close ends all that run in this process.
func (h *host) close() error {
	for _, t := range h.running {
		t.stop()
	}
	var errs []error
	for _, t := range h.running {
		errs = append(errs, <-t.ended)
	}
	return errors.Join(errs...)
}
