package origin

import (
	"ringside/internal/pgpool"
	"ringside/shard"
)

// Clients returns the class of a shard's budget that belongs to SQL clients. The result changes with the shard's DSN,
// and allows sessions only while Run runs. The error is a *shard.DownError for a shard that the fleet does not have.
// Any goroutine; it takes no lock.
func (f *Fleet) Clients(name string) (*pgpool.Clients, error) {
	if pools := f.current.Load(); pools != nil {
		if p := (*pools)[name]; p != nil {
			return p.sessions.Clients(), nil
		}
	}
	return nil, &shard.DownError{Shard: name, Err: errNotInTopology}
}

// SetSidecars is SetFleet for n live sidecars, all of which have the SQL port.
func (f *Fleet) SetSidecars(n int) { f.SetFleet(pgpool.Fleet{Sidecars: n, SQL: n}) }

// SetFleet says how many sidecars share the connections of each shard.
func (f *Fleet) SetFleet(sidecars pgpool.Fleet) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.sidecars = sidecars
	for _, p := range f.pools {
		p.setFleet(sidecars)
	}
}
