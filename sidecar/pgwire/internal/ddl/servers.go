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

// instanceSQL returns a text that identifies the shard's server, and is equal for the databases of one server.
const instanceSQL = `select convert_to(` + pgcatalog.InstanceSQL + `, 'UTF8')`

// sharedServers knows which shards of a transaction get a server-wide statement through another shard. It is empty
// until the transaction runs such a statement.
type sharedServers struct {
	// through maps each shard that has been asked to the shard that runs the server-wide statements on its server,
	// which may be itself.
	through map[string]string
	// first maps the identity of a server (pgcatalog.Server.Instance) to the first shard that was found on it. That
	// shard runs the server-wide statements there.
	first map[string]string
}

// learn finds out which server each shard of t is on. It skips the shards that it has already asked.
func (s *sharedServers) learn(env Env, t *topology.Topology) error {
	if s.through == nil {
		s.through = map[string]string{}
		s.first = map[string]string{}
	}
	if err := s.ask(env, t.Home()); err != nil { // The home shard is asked first, since it runs each statement first.
		return err
	}
	for _, shard := range t.Shards {
		if err := s.ask(env, shard.Name); err != nil {
			return err
		}
	}
	return nil
}

// ask reads the identity of the named shard's server, unless it is known, and records which shard runs the server-wide
// statements there.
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

// coveredByOther reports whether another shard on the same server runs the transaction's server-wide statements for the
// named shard.
func (s *sharedServers) coveredByOther(shard string) bool {
	return s.through[shard] != "" && s.through[shard] != shard
}

// explainMissing returns a refusal to replace failure, a shard's error for an unknown object, if that object may be a
// role which the transaction has created through another shard of the same server. It returns nil if the shard's own
// error stands.
func (s *sharedServers) explainMissing(shard string, failure error) error {
	if sqlerr.StateOf(failure) != sqlerr.UndefinedObject || !s.coveredByOther(shard) {
		return nil
	}
	return sqlerr.Refuse(sqlerr.NotSupported, "Commit the statements on roles first.",
		"shard %s shares its server with %s, and sees this transaction's roles only after the commit: %s",
		shard, s.through[shard], sqlerr.ForClient(failure).Message)
}
