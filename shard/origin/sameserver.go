package origin

import (
	"slices"

	"ringside/internal/pgpool"
)

// OnServerOf returns the sorted names of the shards whose DSN has the same first host and port as dsn.
func (f *Fleet) OnServerOf(dsn string) []string {
	theirs, err := pgpool.Configure(dsn, pgpool.Options{})
	if err != nil {
		return nil
	}
	var names []string
	for _, p := range f.all() {
		own, err := pgpool.Configure(p.conf.DSN, pgpool.Options{})
		if err == nil && own.ConnConfig.Host == theirs.ConnConfig.Host && own.ConnConfig.Port == theirs.ConnConfig.Port {
			names = append(names, p.name)
		}
	}
	slices.Sort(names)
	return names
}
