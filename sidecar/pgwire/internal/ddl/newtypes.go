package ddl

import (
	"context"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
)

// userTypesStatement lists the user-defined types that a session sees, with their OIDs on its shard.
var userTypesStatement = wire.Own("select convert_to((" + pgcatalog.UserTypesSQL + ")::text, 'UTF8')")

// newTypes lets a transaction use the types that it has created, as a migration does that adds a column of an enum and
// fills it. Each shard has its own OID for such a type, and only the transaction's session there can tell it. That
// session must be asked before the statement, since it is busy by the time an unknown OID appears in its answer.
type newTypes struct {
	// asOf is the schema with the transaction's uncommitted DDL, as it was when the sessions were last asked for their
	// types, or nil if they never were.
	asOf *bind.Schema
}

// share asks the transaction's session on each shard for its types, and gives each session the translation to the home
// shard's OIDs, so that the client sees one OID for a type that the transaction has created. It does nothing if it has
// already done so for own, the schema with the uncommitted DDL, or if p runs the next statement on the home shard
// alone. Otherwise it acquires the sessions that the transaction lacks. Call it before a statement that follows DDL on
// all shards.
func (n *newTypes) share(env Env, own *bind.Schema, p exec.Placement) error {
	if n.asOf == own || p.Shard == env.Topology.Current().Home() && p.Method == plan.NoMethod {
		return nil
	}
	sessions, err := env.everyShard()
	if err != nil {
		return err
	}
	values, err := describeIn(sessions, userTypesStatement)
	types := make([]*backend.UncommittedTypes, len(sessions))
	env.Task.Offload(func(context.Context) {
		for i := 1; i < len(sessions) && err == nil; i++ {
			types[i], err = backend.NewUncommittedTypes(values[0][0], values[i][0])
		}
	})
	if err != nil {
		return err
	}
	for i, s := range sessions {
		s.UseTypes(types[i])
	}
	n.asOf = own
	return nil
}
