package rows

import (
	"slices"
	"strings"

	"ringside/ring"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
	"ringside/sidecar/topology"
)

// sqlTables is what SQL commits need to know of one set of keyspaces under one topology. Immutable.
type sqlTables struct {
	topology  *topology.Topology
	keyspaces []*keyspace.Keyspace
	reporters []origin.Reporter // by keyspace
	prepare   map[prepareKind]string
}

// prepareKind is what the text of PrepareSQL depends on.
type prepareKind struct{ onHome, altered bool }

// sqlTables returns the tables of the present keyspaces. It allocates only after they or the topology have changed.
func (s *Service) sqlTables() *sqlTables {
	t, keyspaces := s.current(), s.Keyspaces.Keyspaces()
	if known := s.sql.Load(); known != nil && known.topology == t && slices.Equal(known.keyspaces, keyspaces) {
		return known
	}
	made := &sqlTables{topology: t, keyspaces: keyspaces, prepare: map[prepareKind]string{}}
	var all, sharded []origin.ReportedTable
	for _, ks := range keyspaces {
		reporter := origin.ReporterOf(ks)
		made.reporters = append(made.reporters, reporter)
		if table := reportedTable(t, ks, reporter); !slices.Contains(all, table) {
			if all = append(all, table); !t.OnHome(ks) {
				sharded = append(sharded, table)
			}
		}
	}
	byReporter := func(a, b origin.ReportedTable) int { return strings.Compare(a.Reporter, b.Reporter) }
	slices.SortFunc(all, byReporter)
	slices.SortFunc(sharded, byReporter)
	for _, altered := range []bool{false, true} {
		made.prepare[prepareKind{true, altered}] = s.Fleet.PrepareSQL(all, altered)
		made.prepare[prepareKind{false, altered}] = s.Fleet.PrepareSQL(sharded, altered)
	}
	s.sql.Store(made)
	return made
}

// reportedTable takes the schema of a keyspace's table from the cluster's record, since a client's search path need not
// be that of the sidecar's role.
func reportedTable(t *topology.Topology, ks *keyspace.Keyspace, by origin.Reporter) origin.ReportedTable {
	name := ks.Table
	if record := t.Table(name); record != nil {
		name = record.Name
	}
	if schema, table, qualified := strings.Cut(name, "."); qualified {
		return origin.ReportedTable{Reporter: by.ID, Schema: schema, Name: table}
	}
	return origin.ReportedTable{Reporter: by.ID, Name: name}
}

// sqlChanges is what a transaction has changed in this sidecar's keyspaces, and the tokens that it ends.
type sqlChanges struct {
	keys  []keyspace.Key
	whole []*keyspace.Keyspace // whose changed keys are not known
}

// changesOf turns a report into keys.
func (s *Service) changesOf(r *origin.Report) sqlChanges {
	changes := sqlChanges{keys: tokenKeys(r)}
	tables, hasher := s.sqlTables(), ring.NewHasher()
	for i, ks := range tables.keyspaces {
		if s.refusal(tables.topology, ks) != nil {
			continue // its reads are refused
		}
		texts, many := r.Keys(ks, tables.reporters[i])
		if many {
			changes.whole = append(changes.whole, ks)
		}
		for _, text := range texts {
			var k keyspace.Key
			if isRow, _ := s.Keyspaces.Match(hasher, text, &k); isRow { // unless a reload has just removed the keyspace
				k.Home = tables.topology.OnHome(k.Keyspace)
				changes.keys = append(changes.keys, k)
			}
		}
	}
	return changes
}

// wholeNames returns the names of the keyspaces whose changed keys are not known.
func (c sqlChanges) wholeNames() (names []string) {
	for _, ks := range c.whole {
		names = append(names, ks.Name)
	}
	return names
}

// anyKeyspace reports whether is holds for a keyspace that has changed.
func (c sqlChanges) anyKeyspace(is func(*keyspace.Keyspace) bool) bool {
	return slices.ContainsFunc(c.whole, is) ||
		slices.ContainsFunc(c.keys, func(k keyspace.Key) bool { return is(k.Keyspace) })
}
