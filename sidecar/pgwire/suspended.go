package pgwire

import (
	"cmp"
	"crypto/sha256"

	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
)

// servedRows identifies the first rows of a portal, which have come from the cache. Most clients that limit the rows
// never ask for more, so the statement runs in a session only when one does.
type servedRows struct {
	// count is how many rows the client has been given.
	count int
	// digest is the SHA-256 of the DataRow messages that the client has been given.
	digest [sha256.Size]byte
}

// servedRowsOf counts and hashes the rows in the messages of a cached answer. It returns nil unless they end with
// PortalSuspended, which says that more rows may follow.
func servedRowsOf(messages []byte) *servedRows {
	var rows servedRows
	first := 0
	for at := 0; at < len(messages); at += wire.Size(messages[at:]) {
		switch messages[at] {
		case wire.RowDescription:
			first = wire.Size(messages)
		case wire.DataRow:
			rows.count++
		case wire.PortalSuspended:
			rows.digest = sha256.Sum256(messages[first:at])
			return &rows
		}
	}
	return nil
}

// errServedRows returns the serialization failure for a portal that cannot be continued after its cached first rows.
func errServedRows() error {
	return sqlerr.Refuse(sqlerr.Serialization, "Repeat the transaction.",
		"the portal's first rows came from the cache, and the rest cannot be read as of the same moment")
}

// resumeServed continues the unnamed portal p, whose first rows have come from the cache, and returns the portal that
// replaces it. It runs the statement in a session, and skips the rows that the client has. It fails with a
// serialization failure if the first rows differ now, if the statement needs several shards, or if the transaction has
// since made local settings or may no longer use the cache. In any case it rules out a retry of the client's request,
// and marks the statement so that the cache does not serve only its first rows in a transaction block again.
func (w *worker) resumeServed(p portal) (portal, error) {
	st := p.statement
	st.Plan.Select.FetchedInPortions = true
	// A retry of the batch would not have the portal.
	w.ForbidRetry()
	if err := cmp.Or(w.drain(), w.c.Current().Usable()); err != nil {
		return portal{}, err
	}
	if w.c.ResultBypassReason() != "" || len(w.c.Locals()) != p.localsCount {
		return portal{}, errServedRows()
	}
	var b wire.Binding
	b.DecodeArguments(p.servedArguments)
	b.Params.Types = st.ParameterTypes()
	resumed, err := w.startWith(st, &b, backend.Discard)
	if err != nil {
		return portal{}, err
	}
	resumed.executed = true
	w.c.portals.set(nil, resumed)
	if resumed.execution != nil {
		return portal{}, errServedRows()
	}
	rows, err := w.c.Session().FetchUnnamed(p.firstRows.count)
	if err != nil {
		return portal{}, err
	}
	var messages []byte
	for _, row := range rows {
		messages = wire.AppendRow(messages, row)
	}
	if sha256.Sum256(messages) != p.firstRows.digest {
		return portal{}, errServedRows()
	}
	return resumed, nil
}
