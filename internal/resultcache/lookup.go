package resultcache

import (
	"time"

	"ringside/shard/keyspace"
)

// LeaseLife is how long the lease on a result lasts unless it is renewed.
const LeaseLife = 3 * time.Second

// Token is one that a result depends on.
type Token struct {
	Key  keyspace.Key
	Near time.Duration // the lease of its near copy; 0: it has none
	// Table is the one whose writes end it; empty: it is that of the catalogs.
	Table string
}

// Place is where a lookup has found its first token.
type Place struct {
	Server string
	// Generation is the epoch since which the server has had the lookup's vnode, so that writers have cleaned it.
	Generation uint64
	Epoch      uint64 // of the oldest view that the lookup has gone by
}

// Outcome is how a request of a Link has ended.
type Outcome uint8

// The outcomes. In all but Bypass, Lookup.Stamps has the tokens' values.
const (
	Bypass  Outcome = iota // Lookup.Reason says why the tokens cannot be had
	Miss                   // there is no result with these stamps
	Hit                    // Lookup.Result is one
	NearHit                // and no server was asked
	Claimed                // Miss, and the lease is this reader's
	Leased                 // Miss, and another reader has the lease
)

// Lookup is the question and the answers of one read.
type Lookup struct {
	Tokens []*Token
	Key    [32]byte // of the result; zero: only the tokens are wanted
	// Since is the epoch that every shard must have reached. Flush is the one that Key was made with.
	Since, Flush uint64
	// Vnode is that of the result. It chooses the copies of the tokens that every server has.
	Vnode    uint16
	HomeOnly bool  // no other shard's view counts
	Seal     *Seal // nil before cluster format 4
	// Admit returns why a server may not get one more token of a value, or "". It sets ValueLife to that token's life.
	Admit     func(server string) string
	ValueLife time.Duration

	Outcome Outcome
	Reason  string
	Stamps  []byte
	Result  Result // valid until the next request, or until the task waits
	Server  string // that takes the result
	Place   Place
	Ended   *Token // after a Miss of Find: the first that has invalidated the result; nil: there was none
}

// Link serves one Lookup on the cache servers. Its methods are called on the event loop, and never block. Find, Claim
// and Poll each end with one call of the Link's callback, within a second, and perhaps before they return. No other
// method may be called meanwhile.
type Link interface {
	// Find fetches the tokens and the result in one round, and makes in a second one the tokens that are absent.
	Find()
	// Claim follows a Miss. It takes the lease on the result with these stamps, unless another reader has it.
	Claim()
	// Poll follows Leased. Miss says that the lease has ended without a result.
	Poll()
	// Renew and Release prolong and end the lease of Claimed.
	Renew()
	Release()
	// Store stores a result with the stamps of Find.
	Store(r Result)
}
