package pgwire

import (
	"ringside/internal/sql/exec"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/txn"
)

// portals are the portals that a client has bound in its transaction.
type portals struct {
	// unnamed is the portal with the empty name. It is the zero value if there is none.
	unnamed portal
	// named has all other portals, by name.
	named map[string]portal
	// used is true once any message of the transaction has looked up or changed a portal. Outside a transaction block,
	// a Flush then does not end the transaction, and the messages after it cannot be retried, since that would lose the
	// portal.
	used bool
}

// portal is a statement that is bound to its parameters, with where it runs and how far it has come. The zero value
// stands for a portal that does not exist.
type portal struct {
	// statement is the bound statement. It is nil if the portal does not exist.
	statement *exec.Statement
	// binding is a copy of the Bind of a control statement, such as BEGIN or SET, which the sidecar runs at Execute. It
	// is nil for a statement that is routed to shards.
	binding *wire.Binding
	// execution is the run of a query on several shards. It is nil if one session runs the statement.
	execution *exec.Execution
	// watch checks the rows that the query writes against unique keys on other shards. It is nil if they need no check.
	watch *txn.UniqueWatch
	// arguments are the encoded arguments of the Bind, kept so that the query can be bound and run again if the check
	// of unique keys on other shards requires that. They are nil unless the query needs that check and runs in one
	// session.
	arguments []byte
	// homeOwnsAll is true if the rows that the query writes are not checked for duplicate unique keys on other shards,
	// only because the sidecar's topology has all rows on one shard, the home shard. That shard must confirm after the
	// statement that this still holds.
	homeOwnsAll bool
	// shard is the name of the shard whose session has the portal. It is empty if no session has it.
	shard string
	// controlDone is true if the statement is a control statement, such as BEGIN or SET, and has run, so that a further
	// Execute fails. It stays false for EXPLAIN (ROUTE) and the empty statement, which may run again.
	controlDone bool
	// executed is true once the portal has had an Execute.
	executed bool
	// withoutOIDs is true if the portal's rows are known to have no OIDs inside their values, so that nothing needs
	// translating between the shards, which have different OIDs for one type.
	withoutOIDs bool
	// servedArguments are the encoded arguments of the Bind, if the sidecar has given the portal's rows without one of
	// the transaction's sessions, as from the cache. No session has such a portal, so one must bind it with these if it
	// is needed. They are nil for any other portal.
	servedArguments []byte
	// firstRows has the count and the hash of the rows that the client was given from the cache, if the row limit of
	// its Execute has suspended the portal. Otherwise it is nil. If the client asks for more, a session runs the
	// statement, and its first rows must match these.
	firstRows *servedRows
	// localsCount is how many settings the transaction had made for itself, as with SET LOCAL, when the cache gave the
	// rows of firstRows. The remaining rows can be fetched only if it has made none since. It is unused if firstRows is
	// nil.
	localsCount int
}

// get returns a copy of the portal name, or the zero portal if there is none. It sets p.used, to note that the
// transaction has used portals.
func (p *portals) get(name []byte) portal {
	if p.used = true; len(name) == 0 {
		return p.unnamed
	}
	return p.named[string(name)]
}

// set stores to under name, or with the zero portal deletes that name. If the replaced portal was running on several
// shards, set ends that run.
func (p *portals) set(name []byte, to portal) {
	if old := p.get(name).execution; old != nil && old != to.execution {
		old.Close()
	}
	switch {
	case len(name) == 0:
		p.unnamed = to
	case to.statement == nil:
		delete(p.named, string(name))
	case p.named == nil:
		p.named = map[string]portal{string(name): to}
	default:
		p.named[string(name)] = to
	}
}

// dropUnnamed deletes the unnamed portal, and ends its run on several shards if it has one. That does not count as a
// use of portals (p.used), so it does not rule out a retry.
func (p *portals) dropUnnamed() {
	if x := p.unnamed.execution; x != nil {
		x.Close()
	}
	p.unnamed = portal{}
}

// heldBytes returns the memory that the portals which run on several shards have reserved for the rows that they keep
// for a later Execute.
func (p *portals) heldBytes() (bytes int) {
	if x := p.unnamed.execution; x != nil {
		bytes = x.Holds()
	}
	for _, named := range p.named {
		if x := named.execution; x != nil {
			bytes += x.Holds()
		}
	}
	return bytes
}
