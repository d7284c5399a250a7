package systemtest

import (
	"runtime"
	"strings"
	"testing"
	"time"

	"ringside/internal/local/localcluster"
	"ringside/internal/rig"
)

// Guards P3. To a sidecar, a suspension is a step of the wall clock that the monotonic clock does not make. The first
// read afterwards must not come from a cache, and all caches must be used again later, although the step stays.
//
// Nothing tells the sidecar of the direct write, so each old answer shows a lease that has outlasted the step. view_ttl
// is long, so that no poll renews the confirmation before the read.
func TestNothingCachedIsServedRightAfterASuspension(t *testing.T) {
	rig.Soak(t)
	if runtime.GOOS != "linux" {
		t.Skip("the clocks need Linux")
	}
	k := newClocks(t)
	start := func(t *testing.T) *cluster {
		rig.Must(t, k.set("a1", 0))
		return own(t, func(o *localcluster.Options) {
			o.Caches, o.Shards, o.Sidecars, o.Rows = 1, 1, 1, 10
			o.Config = patient + "verify_rate: 0\ninvalidation: \"off\"\nview_ttl: 10s\n"
			o.Endpoint = &localcluster.Endpoint{}
			o.Env = func(*localcluster.Cluster, string) []string { return nil }
			k.fit(o)
		})
	}
	t.Run("near key", func(t *testing.T) {
		s := start(t).First()
		s.MustRun("near", "set", "flag", "2s", "--wait")
		isFromMemory := func() bool {
			const hits, plain = "ringside_near_hits_total", `kind="plain"`
			before := s.Metric(hits, plain)
			s.Want(rig.NilReply, "GET", "flag")
			return s.Metric(hits, plain) > before
		}
		rig.Await(t, "the key is near", isFromMemory)
		rig.Must(t, k.set("a1", time.Hour))
		if isFromMemory() {
			t.Error("after the suspension the sidecar answers from its memory")
		}
		rig.Await(t, "the key is near again", isFromMemory)
	})
	for what, isSQL := range map[string]bool{"row": false, "result": true} {
		t.Run(what, func(t *testing.T) {
			c := start(t)
			s, shard := c.First(), rig.Connect(t, c.Shards[0].DSN())
			read := func() string { return s.Try("HGET", "user:1", "name") }
			if isSQL {
				s.MustRun("table", "cache", "users", "--wait")
				conn := rig.Connect(t, s.DSN())
				read = func() (name string) {
					rig.Must(t, conn.QueryRow(t.Context(), "select max(name) from users where id < 2").Scan(&name))
					return name
				}
			}
			// awaitCached writes directly until the sidecar's answer lags behind, and returns the shard's name.
			awaitCached := func() (name string) {
				rig.Await(t, "the answer is cached", func() bool {
					read()
					const write = "update users set name = gen_random_uuid() where id = 1 returning name"
					rig.Must(t, shard.QueryRow(t.Context(), write).Scan(&name))
					got := read()
					return got != name && !strings.HasPrefix(got, "-")
				})
				return name
			}

			want := awaitCached()
			rig.Must(t, k.set("a1", time.Hour))
			if got := read(); got != want {
				t.Errorf("after the suspension the sidecar answers %q, and the shard %q", got, want)
			}
			awaitCached()
		})
	}
}
