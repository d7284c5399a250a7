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

var userTypesStatement = wire.Own("select convert_to((" + pgcatalog.UserTypesSQL + ")::text, 'UTF8')")

// newTypes lets a transaction use the types that it has created, as a migration does that adds a column of an enum and
// fills it. Each shard has its own OID for such a type, and only the transaction's session there can tell it. That
// session must be asked before the statement, since it is busy once its answer has an unknown OID.
type newTypes struct {
	asOf *bind.Schema // the transaction's own schema when the sessions were last asked
}

// share precedes a statement of a transaction that has run DDL on all shards, and has made the schema own.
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
