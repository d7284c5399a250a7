package ddl

import (
	"ringside/internal/pgcatalog"
	"ringside/internal/sql/sqlerr"
	"ringside/sidecar/topology"
)

// Shards may be databases of one server, and then share its roles and tablespaces. A statement on those must run only
// once there:
//
//  1. The transaction's session on s1 creates a role.
//  2. Its session on s2 creates the same role, and waits to see whether the first one commits.
//  3. The transaction commits only after both have answered.

const instanceSQL = `select convert_to(` + pgcatalog.InstanceSQL + `, 'UTF8')`

// sharedServers knows which shards of a transaction get a server-wide statement through another shard. It is empty
// until the transaction runs such a statement.
type sharedServers struct {
	// through has an entry for each shard that has been asked: the shard that runs these statements on its server.
	through map[string]string
	// first is the same by pgcatalog.Server.Instance.
	first map[string]string
}

// learn asks the shards of t for their servers, unless it has.
func (s *sharedServers) learn(env Env, t *topology.Topology) error {
	if s.through == nil {
		s.through = map[string]string{}
		s.first = map[string]string{}
	}
	if err := s.ask(env, t.Home()); err != nil { // it runs each statement first
		return err
	}
	for _, shard := range t.Shards {
		if err := s.ask(env, shard.Name); err != nil {
			return err
		}
	}
	return nil
}

func (s *sharedServers) ask(env Env, shard string) error {
	if s.through[shard] != "" || env.ReadCatalogs == nil {
		return nil
	}
	instance, err := env.ReadCommitted(shard, instanceSQL)
	if err != nil {
		return sqlerr.FailedOn(shard, nil, err)
	}
	if s.first[string(instance)] == "" {
		s.first[string(instance)] = shard
	}
	s.through[shard] = s.first[string(instance)]
	return nil
}

// follows reports whether another shard runs the transaction's server-wide statements for this one.
func (s *sharedServers) follows(shard string) bool {
	return s.through[shard] != "" && s.through[shard] != shard
}

// explainMissing returns the refusal for a statement that a shard has failed for an unknown object, which may be a role
// that the transaction has created in another session. It returns nil if the shard's own error stands.
func (s *sharedServers) explainMissing(shard string, failure error) error {
	if sqlerr.StateOf(failure) != sqlerr.UndefinedObject || !s.follows(shard) {
		return nil
	}
	return sqlerr.Refuse(sqlerr.NotSupported, "Commit the statements on roles first.",
		"shard %s shares its server with %s, and sees this transaction's roles only after the commit: %s",
		shard, s.through[shard], sqlerr.ForClient(failure).Message)
}
