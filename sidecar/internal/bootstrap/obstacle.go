package bootstrap

import (
	"fmt"
	"log/slog"
	"sync"
	"time"
)

// warnInterval is the time between two warnings of the same source of topologies.
const warnInterval = 30 * time.Second

// obstacle is why a sidecar with a catalog has no topology yet. The zero value is none. Safe for concurrent use.
type obstacle struct {
	mu                sync.Mutex // guards the following
	catalog, fallback failure
}

// failure is the last error of a source of topologies.
type failure struct {
	err    error
	warned time.Time
}

// note records err, and reports whether a warning is due.
func (f *failure) note(err error) (warn bool) {
	f.err = err
	if time.Since(f.warned) < warnInterval {
		return false
	}
	f.warned = time.Now()
	return true
}

func (o *obstacle) noteCatalog(err error, log *slog.Logger) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.catalog.note(err) {
		log.Warn("the catalog cannot be asked; retrying", "error", err)
	}
}

func (o *obstacle) noteFallback(err error, log *slog.Logger) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.fallback.note(err) {
		log.Warn("not ready until the catalog answers: nothing else gives this sidecar a topology", "error", err)
	}
}

func (o *obstacle) err() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	switch {
	case o.catalog.err == nil:
		return nil
	case o.fallback.err == nil:
		return fmt.Errorf("the catalog cannot be asked: %w", o.catalog.err)
	}
	return fmt.Errorf("the catalog cannot be asked: %w; and %w", o.catalog.err, o.fallback.err)
}
