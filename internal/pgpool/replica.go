package pgpool

import (
	"context"
	"errors"
)

// ErrBehind means that a replica has not replayed a position of its primary in time.
var ErrBehind = errors.New("lags behind the primary")

// Replica is a physical standby, as the SQL clients of its primary use it. It is safe for concurrent use. The owner of
// the pools implements it, since only that knows how positions in the WAL compare.
type Replica interface {
	// Name identifies the replica among those of all primaries.
	Name() string
	// Clients returns the class of the replica's own budget that belongs to SQL clients.
	Clients() *Clients
	// Want notes that a statement could use the replica, and returns why it is not worth trying now, or nil.
	Want() error
	// CatchUp returns once the replica has replayed all that its primary had committed at the call. It calls marked
	// when the primary has given its position, after which only the replica is waited for.
	CatchUp(ctx context.Context, marked func()) (Replayed, error)
	// Ping returns nil when the replica has answered.
	Ping(ctx context.Context) error
	// Note counts a statement that was meant for the replica. fault is nil if it was served.
	Note(fault error)
}

// Replayed is the result of Replica.CatchUp.
type Replayed struct {
	Position int64  // of the primary, in bytes of WAL
	Server   string // the ClientSession.Server of the server that has replayed it
}

// SetReplicas names the replicas of the pool's server. It must be called before the pool is used.
func (c *Clients) SetReplicas(replicas []Replica) { c.replicas = replicas }

// Replicas returns what SetReplicas was given.
func (c *Clients) Replicas() []Replica { return c.replicas }
