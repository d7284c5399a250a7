package cleanrestart

import (
	"slices"
	"testing"

	"ringside/cache"
	"ringside/internal/rig"
)

// Guards R1 to R3 on a cache server: a token can be taken once, in its generation, and no late Keeper brings it back.
func TestATokenIsTakenOnce(t *testing.T) {
	client, ctx := rig.DialRedis(t, rig.Redis(t).Addr(), 0).Client, t.Context()
	server, later := tokenServer{client, 5}, tokenServer{client, 6}
	lease := func() string {
		t.Helper()
		lease, err := server.lease(ctx, "s1")
		rig.Must(t, err)
		return lease
	}
	wantTaken := func(what string, from tokenServer, token string, want bool) {
		t.Helper()
		if had, err := from.take(ctx, "s1", token); had != want || err != nil {
			t.Errorf("%s: taken: %t, %v", what, had, err)
		}
	}
	wantLacking := func(from tokenServer, want ...string) {
		t.Helper()
		if got, err := from.lacking(ctx, []string{"s1", "s2"}); !slices.Equal(got, want) || err != nil {
			t.Errorf("generation %d lacks %q, want %q: %v", from.generation, got, want, err)
		}
	}

	rig.Must(t, server.fill(ctx, "s1", lease(), "T"))
	wantLacking(server, "s2")
	wantLacking(tokenServer{client, 4}, "s2")
	wantLacking(later, "s1", "s2")
	is, expires := cache.IsBookkeeping(keyPrefix + "s1")
	if !is || !expires || client.TTL(ctx, keyPrefix+"s1").Val() <= leaseLife {
		t.Error("the token is not one of ringside's expiring keys, or lasts only as long as a lease")
	}
	wantTaken("a stored token", server, "T", true)
	wantTaken("the same again", server, "T", false)

	paused := lease()
	wantTaken("a lease", server, "T", false)
	rig.Must(t, server.fill(ctx, "s1", paused, "T"))
	wantTaken("after a late fill", server, "T", false)

	rig.Must(t, server.fill(ctx, "s1", lease(), "T"))
	wantTaken("by other files", server, "U", false)
	wantTaken("after other files have started", server, "T", false)

	rig.Must(t, server.fill(ctx, "s1", lease(), "T"))
	wantTaken("after a flush", later, "T", false)
}
