package panics

import (
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
)

// Error is a recovered panic.
type Error struct {
	value any
	stack []byte
}

// Error leaves out the panic's value, which may quote another client's data.
func (*Error) Error() string { return "internal error in ringside: see the sidecar's log" }

// fatal is the value of a panic that must end the process.
type fatal string

// From converts the result of recover; nil stays nil. The deferred function must call it, while the stack still exists.
func From(recovered any) *Error {
	switch v := recovered.(type) {
	case nil:
		return nil
	case *Error:
		return v
	case fatal:
		panic(v)
	}
	return &Error{value: recovered, stack: debug.Stack()}
}

// Catch calls fn, and returns its panic or nil.
func Catch(fn func()) (p *Error) {
	defer func() { p = From(recover()) }()
	fn()
	return nil
}

// Fatal, when deferred, lets a panic pass every Catch and From. It marks code whose half-done work would give all
// clients wrong replies or none.
func Fatal() {
	if p := From(recover()); p != nil {
		panic(fatal(fmt.Sprintf("%v\n\n%s", p.value, p.stack)))
	}
}

// Group is a sync.WaitGroup that passes a panic of its goroutines to the one that waits.
type Group struct {
	running sync.WaitGroup
	first   atomic.Pointer[Error]
}

// Go calls fn on a new goroutine.
func (g *Group) Go(fn func()) {
	g.running.Add(1)
	go func() {
		defer g.running.Done()
		g.first.CompareAndSwap(nil, Catch(fn))
	}()
}

// Wait waits for all goroutines, and then raises the first of their panics.
func (g *Group) Wait() {
	g.running.Wait()
	if p := g.first.Load(); p != nil {
		panic(p)
	}
}

// Reporter logs and counts panics. It is safe for concurrent use.
type Reporter struct {
	total prometheus.Counter
	log   *slog.Logger
}

// NewReporter returns a Reporter. All those of one registry share a counter. reg may be nil.
func NewReporter(reg prometheus.Registerer, log *slog.Logger) *Reporter {
	total := prometheus.NewCounter(prometheus.CounterOpts{
		Name: "ringside_panics_total", Help: "Panics that ended a client or a request instead of the process.",
	})
	if reg != nil {
		if known, ok := errors.AsType[prometheus.AlreadyRegisteredError](reg.Register(total)); ok {
			total = known.ExistingCollector.(prometheus.Counter)
		}
	}
	return &Reporter{total: total, log: log}
}

// Report logs p with the prefix that the runtime prints, so that one search of a log finds both.
func (r *Reporter) Report(p *Error) {
	r.log.Error("recovered from a bug: please report it", "error", fmt.Sprintf("panic: %v", p.value),
		"stack", string(p.stack))
	r.total.Inc()
}

// Run calls fn, and reports its panic. The error is nil or an *Error.
func (r *Reporter) Run(fn func()) error {
	if p := Catch(fn); p != nil {
		r.Report(p)
		return p
	}
	return nil
}
