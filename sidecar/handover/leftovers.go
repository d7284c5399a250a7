package handover

import (
	"context"

	"ringside/cache"
	"ringside/sidecar/topology"
)

// countLeftovers finds the keys that are not where a pool of twemproxy places them, as twemproxy leaves them when it
// ejects a server. They are old values, so they are never carried: that would bring deleted keys back.
func (a *adoption) countLeftovers(ctx context.Context) (Adoption, error) {
	placer := newPlacer(a.t)
	a.progress.Left = map[string]topology.Strays{}
	for server, client := range a.clients {
		var found tally
		err := cache.EachPage(ctx, client, "", func(names []string) (bool, error) {
			for _, name := range names {
				if isPlain(name) && placer.owner(name) != server {
					found.add(name)
				}
			}
			a.progress.Seen += int64(len(names))
			a.report(Adoption{Seen: a.progress.Seen})
			return true, nil
		})
		if err != nil {
			return a.progress, serverError(server, err)
		}
		if found.count > 0 {
			a.progress.Left[server] = found.strays()
		}
	}
	return a.progress, nil
}
