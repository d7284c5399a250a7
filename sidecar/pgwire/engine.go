package pgwire

import (
	"ringside/internal/evloop"
	"ringside/sidecar/pgwire/internal/login"
)

// engine serves the clients that have logged in. This one closes them.
type engine struct{}

func newEngine(*evloop.Loop, Config, Deps) *engine { return &engine{} }

func (e *engine) adopt(r *login.Request, _ string, closed func()) {
	_ = r.Conn.Close()
	closed()
}

func (e *engine) cancel(_ login.CancelKey, done func()) { done() }
func (e *engine) topologyChanged()                      {}
func (e *engine) drain(done func())                     { done() }
func (e *engine) stop()                                 {}
func (e *engine) wait()                                 {}
