package rig

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"
	"time"

	"ringside/internal/local/localcluster"
)

// A ServeFunc runs a sidecar until ctx ends. With it the sidecar is part of the test binary, and so under its race
// detector. Such a sidecar can be stopped and started, but not killed, paused or reloaded.
type ServeFunc func(ctx context.Context, configFile string, log io.Writer) error

func (serve ServeFunc) launch(configFile string, log io.Writer) localcluster.Process {
	ctx, cancel := context.WithCancel(context.Background())
	p := &inProcess{cancel: cancel, done: make(chan struct{})}
	go func() {
		defer close(p.done)
		p.err = serve(ctx, configFile, log)
	}()
	return p
}

type inProcess struct {
	cancel context.CancelFunc
	done   chan struct{}
	err    error // written before done is closed
}

var errNoProcess = errors.New("a sidecar inside the test's process takes no signals")

func (p *inProcess) PID() int                    { return os.Getpid() }
func (p *inProcess) Done() <-chan struct{}       { return p.done }
func (p *inProcess) Output() string              { return "" } // the cluster's Log has it
func (p *inProcess) Kill() error                 { return errNoProcess }
func (p *inProcess) Signal(syscall.Signal) error { return errNoProcess }

func (p *inProcess) Err() error {
	<-p.done
	return p.err
}

func (p *inProcess) Stop(_ syscall.Signal, grace time.Duration) error {
	p.cancel()
	select {
	case <-p.done:
		return p.err
	case <-time.After(grace):
		return fmt.Errorf("the sidecar still runs %v after its context has ended", grace)
	}
}
