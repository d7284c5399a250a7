package sqlstats

import (
	"net"
	"time"
)

// Route is the way that a statement has taken.
type Route uint8

// The routes.
const (
	Cache    Route = iota // a cached row or result has answered it
	OneShard              // one shard has run it as it is
	Streamed              // several shards have run it, and their rows were passed on as they came
	Gathered              // the rows of several shards were collected, and the home shard has finished it
	Split                 // an INSERT, COPY or LOCK on several shards, or a write of a reference table
	TwoPhase              // it has ended a transaction that committed in two phases
	DDL                   // every shard has run it
	Control               // BEGIN, COMMIT, SET and their like
	Refused               // the sidecar has answered 0A000
	Routes                // how many there are
)

// String returns the route's name in metrics, logs and JSON.
func (r Route) String() string {
	return [Routes]string{"cache", "shard", "streamed", "gathered", "split", "two_phase", "ddl", "control", "refused"}[r]
}

// ReplicaOutcome is what has become of a statement that the cache lacked, while replicas may run such statements.
type ReplicaOutcome uint8

// The outcomes. After all but the first, the primary has run the statement.
const (
	ReplicaServed      ReplicaOutcome = iota
	ReplicaQuick                      // it does not repay the question to the primary
	ReplicaIneligible                 // no replica can run it, as one that needs several shards
	ReplicaUnavailable                // no replica was worth waiting for, or had a free session
	ReplicaBehind                     // the replica has not replayed enough in time
	ReplicaFailed                     // the replica has failed, or its answer was of no use
	ReplicaOutcomes                   // how many there are
)

// String returns the outcome's name in metrics.
func (o ReplicaOutcome) String() string {
	return [ReplicaOutcomes]string{"served", "quick", "ineligible", "unavailable", "behind", "failed"}[o]
}

// Lookup is what has come of looking for a statement's answer in the cache.
type Lookup uint8

// The outcomes of lookups.
const (
	NoLookup Lookup = iota
	Hit
	Miss
)

// Record is what is known of a statement when it has ended.
type Record struct {
	Shape     *Shape
	Form      *Form // nil unless it is a query
	Route     Route
	Lookup    Lookup
	OnReplica bool // its route is OneShard, and a replica of that shard has run it
	Continued bool // it is a further Execute of a portal, and so no call of its own

	Took   time.Duration
	Saved  time.Duration // of the database's time, by a hit
	Rows   uint64        // returned or changed
	State  string        // the SQLSTATE; empty: it has succeeded
	Reason string        // why it was refused, or else not cached; without literals

	Narrowed      string // the keyed columns that its lookup has used
	InvalidatedBy string // the table whose write has caused its miss
	NotOnReplica  Reason // why no replica has run it after its miss

	Keys     int // how many shard keys it has named
	firstKey [64]byte
	keyBytes uint8
}

// SetKeys notes the number of shard keys, and the beginning of the first.
func (r *Record) SetKeys(n int, first []byte) {
	r.Keys, r.keyBytes = n, uint8(copy(r.firstKey[:], first))
}

// FirstKey returns up to 64 bytes of the first shard key.
func (r *Record) FirstKey() []byte { return r.firstKey[:r.keyBytes] }

// Slow is the record of a statement for the slow log. Off the event loop only the ID and Text of its Shape may be read.
type Slow struct {
	Record
	At          time.Time // of its end
	Client      net.Addr
	User        string
	Application string
}

// LatencyBounds are the upper bounds of the histograms of both ports, which are equal so that they can be added.
var LatencyBounds = [...]time.Duration{
	50 * time.Microsecond, 100 * time.Microsecond, 250 * time.Microsecond, 500 * time.Microsecond,
	time.Millisecond, 2500 * time.Microsecond, 5 * time.Millisecond, 10 * time.Millisecond, 25 * time.Millisecond,
	50 * time.Millisecond, 100 * time.Millisecond, 250 * time.Millisecond, 500 * time.Millisecond, time.Second,
	2500 * time.Millisecond, 5 * time.Second,
}

// Latency counts statements by the time that they took.
type Latency struct {
	Counts [len(LatencyBounds) + 1]uint64 // not cumulative
	Sum    time.Duration
}

func (l *Latency) calls() (n uint64) {
	for _, count := range l.Counts {
		n += count
	}
	return n
}

// Statements are the sums of all records.
type Statements struct {
	ByRoute      [Routes]Latency
	Errors, Slow uint64
	Saved        time.Duration
}

// Add counts a record.
func (s *Statements) Add(r *Record) {
	latency := &s.ByRoute[r.Route]
	if latency.Sum += r.Took; !r.Continued {
		bucket := 0
		for bucket < len(LatencyBounds) && r.Took > LatencyBounds[bucket] {
			bucket++
		}
		latency.Counts[bucket]++
	}
	if r.State != "" {
		s.Errors++
	}
	s.Saved += r.Saved
}

// Calls returns the number of statements.
func (s *Statements) Calls() (n uint64) {
	for route := range s.ByRoute {
		n += s.ByRoute[route].calls()
	}
	return n
}

// Reason is a text with its time, so that an idle loop's or sidecar's old one does not hide the present one.
type Reason struct {
	Text string
	At   int64 // Unix time in milliseconds
}
