package login

import (
	"crypto/tls"
	"errors"
	"net"

	"github.com/xdg-go/scram"
)

// Config says which clients may log in.
type Config struct {
	Passwords   map[string]string // by user
	Certificate *tls.Certificate  // with its Leaf; nil: no TLS
	RequireTLS  bool              // of all but a CancelRequest, which libpq before 17 always sends in plain text
}

// Acceptor logs clients in. It is immutable, and any goroutine may use it.
type Acceptor struct {
	verifiers  *verifiers
	tls        *tls.Config // nil: none
	binding    scram.ChannelBinding
	requireTLS bool
}

// NewAcceptor derives the verifier of each password, which takes about a millisecond.
func NewAcceptor(cfg Config) *Acceptor {
	a := &Acceptor{verifiers: newVerifiers(cfg.Passwords), requireTLS: cfg.RequireTLS}
	if cfg.Certificate != nil {
		a.tls = &tls.Config{
			Certificates: []tls.Certificate{*cfg.Certificate}, MinVersion: tls.VersionTLS12, NextProtos: []string{alpn},
			SessionTicketsDisabled: true, // as in PostgreSQL, whose clients do not resume sessions
		}
		a.binding = endPointBinding(cfg.Certificate)
	}
	return a
}

// Accept reads what a client asks for, and authenticates it. It calls admit before it asks for the password, but not
// for a CancelRequest; what admit returns, if not nil, refuses the client.
//
// After an error the connection is closed, and if the error is an *Error the client has been sent it. Otherwise the
// connection still has the caller's deadline.
func (a *Acceptor) Accept(conn net.Conn, admit func() *Error) (*Request, error) {
	r := &Request{Conn: conn}
	err := a.accept(r, admit)
	if err == nil {
		return r, nil
	}
	if refusal, ok := errors.AsType[*Error](err); ok {
		Refuse(r.Conn, refusal)
	} else {
		_ = conn.Close() // it has failed already
	}
	return nil, err
}

var errPlainText = &Error{
	Code: codeInvalidAuthorization, Message: "this port accepts only connections with TLS",
	Hint: "Connect with sslmode=verify-full, or at least sslmode=require.",
}

func (a *Acceptor) accept(r *Request, admit func() *Error) error {
	version, body, err := a.negotiate(r)
	if err != nil || r.Cancel != nil {
		return err
	}
	answer, refusal := r.parseStartup(version, body)
	if refusal != nil {
		return refusal
	}
	if a.requireTLS && !r.TLS {
		return errPlainText
	}
	if refusal := admit(); refusal != nil {
		return refusal
	}
	return a.authenticate(r, answer)
}
