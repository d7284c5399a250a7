package bootstrap

import (
	"fmt"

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
