package bootstrap

import (
	"context"
	"fmt"
	"slices"

	"ringside/cache"
	"ringside/sidecar/internal/databases"
	"ringside/sidecar/topology"
)

// listedDatabases returns the whole databases of the configuration.
func (s *Starter) listedDatabases() []topology.Database {
	listed := make([]topology.Database, len(s.Config.Databases))
	for i, d := range s.Config.Databases {
		listed[i] = topology.Database{Number: d.Number, Server: d.Server, Listed: true}
	}
	return listed
}

// wholeDatabases returns the whole databases of a first topology. ringLost says that it follows a lost topology.
func (s *Starter) wholeDatabases(
	ctx context.Context, cl cluster, caches []topology.Cache, ringLost bool,
) ([]topology.Database, error) {
	if cl.Format == topology.Format1 {
		return nil, nil
	}
	var admitted []cache.ServerConfig
	for _, c := range caches {
		if c.RunID != "" {
			admitted = append(admitted, s.ServerConfig(c))
		}
	}
	survey := databases.Surveyor{Servers: s.Servers}.Ask(ctx, admitted)
	offers := survey.Offers()
	for i, d := range s.Config.Databases {
		if offer, answered := offers[d.Server]; answered && offer.Databases <= d.Number && !cl.running {
			return nil, s.Config.At(fmt.Sprintf("databases[%d].number", i), fmt.Errorf(
				"databases[%d]: cache server %s refuses SELECT %d: raise its setting `databases`, or allow SELECT in its ACL",
				i, d.Server, d.Number))
		}
	}
	return firstDatabases(s.listedDatabases(), survey, len(offers) == len(caches), ringLost), nil
}

// firstDatabases adds to the listed databases those that have keys on exactly one server, if the survey is complete.
// Any other one gets its server at its first use.
//
// After a lost topology the list may be outdated by a move, so it does not count against keys on another server.
func firstDatabases(listed []topology.Database, survey databases.Survey, complete, ringLost bool) []topology.Database {
	whole := slices.DeleteFunc(slices.Clone(listed), func(d topology.Database) bool {
		elsewhere := slices.ContainsFunc(survey.WithKeys(d.Number), func(name string) bool { return name != d.Server })
		return ringLost && d.Number > 0 && (elsewhere || !complete)
	})
	for n := 1; n < topology.Databases && complete; n++ {
		holders := survey.WithKeys(n)
		if len(holders) == 1 && !slices.ContainsFunc(whole, func(d topology.Database) bool { return d.Number == n }) {
			whole = append(whole, topology.Database{Number: n, Server: holders[0]})
		}
	}
	return whole
}

// warnOfDatabases logs the databases of the configuration that t has elsewhere. The topology takes precedence.
func (s *Starter) warnOfDatabases(t *topology.Topology) {
	for _, d := range s.Config.Databases {
		if i := t.CacheIndex(d.Server); i >= 0 && t.DatabaseOf(d.Number) == uint16(i) {
			continue
		}
		cure := fmt.Sprintf("ringside database move %d --to %s, or change the file", d.Number, d.Server)
		if t.Format() == topology.Format1 {
			cure = "ringside cluster upgrade, then " + cure
		}
		s.Log.Warn("the configuration of a database is not the cluster's, which counts", "database", d.Number, "cure", cure)
	}
}
