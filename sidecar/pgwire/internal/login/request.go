package login

import "net"

// Request is what a client has asked for: a session, or the cancellation of another client's statement.
type Request struct {
	// Conn is the socket, or a *tls.Conn over it. Nothing has been read ahead from it.
	Conn net.Conn
	TLS  bool

	// Cancel is set for a CancelRequest. The fields below are empty then.
	Cancel *CancelKey

	// User has been authenticated, and AuthenticationOk has been sent.
	User     string
	Database string
	// Settings are the other start-up parameters and those in "options", by lower-case name.
	Settings map[string]string
}

// CancelKey names the client whose statement is to be cancelled, as its BackendKeyData did.
type CancelKey struct{ PID, Secret uint32 }
