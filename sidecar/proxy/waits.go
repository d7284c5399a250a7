package proxy

import "time"

// waits are the time limits that cannot be configured. A worker has its own copy so that a test can
// shorten one that it waits out, or lift one that a busy machine must not reach.
type waits struct {
	// hold is how long a command waits for a hand-over to go on before it is refused.
	hold time.Duration
	// settle is how long a command waits for its keys to be settled, or for a handshake, before it is refused. What was
	// begun goes on.
	settle time.Duration
	// carry bounds the carrying of one key.
	carry time.Duration
	// lose is how long keys whose server was lost are refused: by then no sidecar uses that server any more.
	lose time.Duration
	// place is how long the first command in a database waits until that has a server.
	place time.Duration
	// probe is how often a stalled connection's server is tried by a new connection.
	probe time.Duration
	// linger is how long a client that is being closed may take none of the replies that it is owed.
	linger time.Duration
}

func defaultWaits() waits {
	return waits{
		hold: 5 * time.Second, settle: 3 * time.Second, carry: 5 * time.Second, lose: time.Second, place: 10 * time.Second,
		probe: 10 * time.Second, linger: linger,
	}
}
