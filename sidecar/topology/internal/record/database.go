package record

import "ringside/internal/twempool"

// Database is a whole database, or a database 0 that has a Pool. It is of format 2.
type Database struct {
	Number int `json:"number"`
	// Server has the database once any hand-over is done. It is empty while database 0 is being spread, and for another
	// database that is Wanted, Proposed or was given up.
	Server string `json:"server"`
	// First is the server that the database got first.
	First string `json:"first,omitempty"`
	// Listed: the configuration of the first topology named the database.
	Listed bool `json:"listed,omitempty"`
	// Wanted is the server that the configuration named, while the database has none because a server that may have its
	// keys could not be asked.
	Wanted string `json:"wanted,omitempty"`
	// Proposed is the server that the database is about to get; see topology.Topology.ProposeDatabase.
	Proposed string `json:"proposed,omitempty"`
	// From and Since name the hand-over that takes the whole database from its former server, if there is one.
	From  string `json:"from,omitempty"`
	Since uint64 `json:"since,omitempty"`
	// Pool places a database 0 that has no Server as twemproxy does; nil: the ring places it.
	Pool *twempool.Pool `json:"twemproxy,omitempty"`
}
