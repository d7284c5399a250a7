package uninstall

import (
	"crypto/rand"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/internal/deployment"
	"ringside/sidecar/topology"
)

func TestOwnKeys(t *testing.T) {
	token, header := rand.Text(), "\x01"+strings.Repeat("\x00", 16)
	for _, c := range []struct {
		key
		db   int
		want bool
	}{
		{key{"rs:1.0:user:1", "V" + header + `{"id":1,`, true}, 0, true},
		{key{"rs:1.0:user:1", "L" + header, true}, 0, true},
		{key{"rs:1.0:user:1", "P" + header + "12345678", true}, 0, true},
		{key{"rs:1.0:rs:result:" + strings.Repeat("a-_", 14) + "Q", "R\x01", true}, 0, true},
		{key{"rs:1.0:rs:result:" + strings.Repeat("a-_", 14) + "Q:1z", "1", true}, 0, true},
		{key{"rs:1.0:rs:result:" + strings.Repeat("a-_", 14) + "Q", "R\x02", true}, 0, true},
		{key{"rs:1.0:rs:result:final", "R\x01", true}, 0, false},
		{key{"rs:1.0:release", "Version one of the rules.", true}, 0, false},
		{key{"rs:1.0:user:1", "V" + header, true}, 1, false},
		{key{"rs:ring", "12", false}, 0, true},
		{key{"rs:ring", "12 9:handed 12:open", false}, 0, true},
		{key{"rs:ring", "1 id=00000000000000aa as=c", false}, 0, true},
		{key{"rs:ring", "18 carat", false}, 0, false},
		{key{"rs:ready", "0 " + strings.Repeat("9f", 12), false}, 0, true},
		{key{"rs:ready", "1", false}, 0, false},
		{key{"rs:closed:s1", "4", false}, 0, true},
		{key{"rs:closed:shop", "sundays", false}, 0, false},
		{key{"rs:copied:4:c1:9f86d081884c7d65", "", false}, 0, true},
		{key{"rs:copy:4:c1:db3", "sealed", true}, 0, true},
		{key{"rs:copy:4", "text", false}, 0, false},
		{key{"rs:copy:incarnation:s1", "4 0b5e7c1e-8a52-4c6f-9d1b-3f2a6e4d7c90", true}, 0, true},
		{key{"rs:copy:incarnation:s1", "text", true}, 0, false},
		{key{"rs:driver:4", token, true}, 0, true},
		{key{"rs:driver:4", "Ayrton", true}, 0, false},
		{key{"rs:founding", token, true}, 0, true},
		{key{"rs:carry:a\nb", token, true}, 0, true},
		{key{"rs:carrying:s1", "carried 4", true}, 0, true},
		{key{"rs:carrying:bag", "books", false}, 0, false},
		{key{"rs:stage:" + token, "", true}, 3, true},
		{key{"rs:stage:left", "", true}, 0, false},
	} {
		if got := c.own(c.db); got != c.want {
			t.Errorf("%+v in database %d: %v", c.key, c.db, got)
		}
	}
}

func TestSidecarHosts(t *testing.T) {
	cluster := topology.Identity{Format: topology.NewestFormat, ID: clusterID}
	for name, want := range map[string]bool{
		"ringside-watch:p@" + clusterID:       true,
		"ringside-watch:p@" + clusterID + "?": true,
		"ringside-watch:p@?":                  true, // it is starting
		"ringside-watch:p":                    true, // the release
		"ringside:12::a1":                     true,
		"ringside-watch:p@" + otherOne:        true, // its marker may have been evicted
		"ringside-watch:p@" + otherOne + "?":  false,
		"ringside-fan":                        false,
		"":                                    false,
	} {
		hosts := sidecarHosts("id=1 addr=127.0.0.9:4711 name="+name+" idle=9000\n", cluster)
		if slices.Equal(hosts, []string{"127.0.0.9"}) != want {
			t.Errorf("%q: %q", name, hosts)
		}
	}
}

// Without a catalog and a saved topology, as on another host, the marker says which cluster it is.
func TestAClusterWithoutACatalog(t *testing.T) {
	addr, client := startRedis(t)
	f, ctx := configure(t, addr, ""), t.Context()
	marker := topology.Marker{Epoch: 4, Cluster: clusterID, Server: "c1", Scope: deployment.Scope(f.d.Config)}
	marker.Steps = map[uint64]topology.Step{4: topology.Open}
	third := redis.NewClient(&redis.Options{Addr: addr, DB: 3, ReadTimeout: time.Minute})
	defer third.Close()
	f.must(client.MSet(ctx, "rs:ring", marker.String(), "rs:1.0:release", "mine").Err())
	f.must(client.SAdd(ctx, "rs:copied:4:c1:db3", "a").Err())
	f.must(third.Set(ctx, "rs:stage:"+rand.Text(), "half", time.Hour).Err())
	f.must(third.Set(ctx, "rs:ring", "7", 0).Err())
	f.wantLines(f.survey().Refusals, "a change of the cache servers is not finished")

	marker.Steps[4] = topology.Handed
	f.must(client.Set(ctx, "rs:ring", marker.String(), 0).Err())
	for rule, refusal := range map[string]string{"-unlink": "deletes no keys", "-client|list": "allows CLIENT LIST"} {
		f.must(client.Do(ctx, "ACL", "SETUSER", "default", rule).Err())
		f.wantLines(f.survey().Refusals, refusal)
		f.must(client.Do(ctx, "ACL", "SETUSER", "default", "+@all").Err())
	}

	// A sidecar starts while the plan is carried out.
	sidecar := redis.NewClient(&redis.Options{Addr: addr, ClientName: "ringside-watch:p@?", ReadTimeout: time.Minute})
	f.must(topology.Save(deployment.TopologyFile(f.d.Config), f.t))
	err := f.survey().Run(ctx, func(string) { f.must(sidecar.Ping(ctx).Err()) })
	if err == nil || !strings.Contains(err.Error(), "a sidecar has started") {
		t.Errorf("with a sidecar: %v", err)
	}
	f.must(sidecar.Close())
	if p := f.uninstall(); len(p.Places) != 1 {
		t.Errorf("data_dir alone should be left: %+v", p.Places)
	}
	f.wantKeys(client, "rs:1.0:release")
	f.wantKeys(third, "rs:ring")
}

// The server's count of its keys is older than the sweep, and cached results expire in between.
func TestAnExpiredResultIsNoPlainKey(t *testing.T) {
	addr, client := startRedis(t)
	f, ctx := configure(t, addr, ""), t.Context()
	result := "rs:1.0:rs:result:" + strings.Repeat("a", 43)
	f.must(client.Set(ctx, result, "R\x02", time.Hour).Err())
	f.must(client.MSet(ctx, "session", "mine", "rs:colour", "mine", "rs:1.0:release", "mine").Err())
	s := newSurvey(f.d)
	defer s.close(ctx)
	s.openCaches(ctx)

	f.must(client.ExpireAt(ctx, result, time.Unix(1, 0)).Err())
	s.planCache(ctx, s.caches[0])
	s.locateKeys()
	f.wantLines(s.plan.Whereabouts, "3 in database 0")
}
