package cache

import (
	"context"
	"slices"
	"testing"

	"ringside/internal/cacheprobe"
	"ringside/internal/rig"
)

// Guards that a look gives the values of further keys only with the truth about the server, and needs no right to MGET.
func TestALookReadsFurtherKeys(t *testing.T) {
	for name, brief := range map[string]bool{"full": false, "brief": true} {
		t.Run(name, func(t *testing.T) {
			r := rig.Redis(t)
			db := admin(t, r)
			w := watch(t, ServerConfig{Name: "c1", Addr: r.Addr(), RunID: runIDOf(t, r)})
			check := func(what string, keys, want []string, wantTrusted bool) {
				t.Helper()
				var got []string
				var trusted bool
				onValues := func(values []string, is bool) { got, trusted = values, is }
				ctx, cancel := context.WithTimeout(t.Context(), rig.Limit)
				defer cancel()
				_, err := w.Look(cacheprobe.WithOptions(ctx, cacheprobe.Options{Brief: brief, Keys: keys, OnValues: onValues}))
				if err != nil || !slices.Equal(got, want) || trusted != wantTrusted || w.facts.Marker != "m" {
					t.Errorf("%s: %q, trusted %v, marker %q, %v", what, got, trusted, w.facts.Marker, err)
				}
			}
			rig.Must(t, db.MSet(ctxb, markerName, "m", "a", "1", "b", "2").Err())
			check("a new connection", []string{"b", "none", "a"}, []string{"2", "", "1"}, true)
			check("other keys", []string{"a"}, []string{"1"}, true)
			check("no keys", nil, nil, false)
			w.servers.Trust("c1").Revoke()
			check("a distrusted server", []string{"a"}, []string{"1"}, false)
			rig.Must(t, db.Do(ctxb, "ACL", "SETUSER", "default", "-mget").Err())
			check("MGET is refused", []string{"a"}, nil, false)
			check("MGET was refused", []string{"a"}, nil, false)
		})
	}
}
