package servers

import (
	"fmt"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// Guards that a former primary acknowledges no writes while the topology cannot follow its Sentinels. The last sidecar
// has no Sentinels in its file, so only gossip can tell it.
func TestPlainKeysAreRefusedWhileAFailoverWaitsForTheCatalog(t *testing.T) {
	eachCase(t, map[string]bool{"usable successor": false, "unusable": true}, func(r *fixture, unusable bool) {
		if unusable {
			rig.Soak(r)
		}
		set, other := r.newReplicaSet(2, rig.Size(1, 3)).startSentinels(), r.newServer(stock...)
		plan := set.plan()
		plan.Caches = append(plan.Caches, rig.Cache{Addr: other.addr})
		toCatalog, dsn := rig.RelayDSN(r, rig.Postgres(r).Database(r), nil)
		plan.Catalog = dsn
		c := r.start(plan, 1)
		c.Plan.Caches[0] = rig.Cache{Addr: set.primary.addr}
		c.add().start()
		c.AwaitMembers()
		keys := sessions("v1").write(c.first().endpoint)
		onC1 := keys.on(set.primary)
		keys.want(c.sidecars[1].endpoint)
		set.awaitReady()

		toCatalog.Refuse()
		if unusable { // the sidecars examine a server with this command, and Sentinel does not
			set.servers[1].do("ACL", "SETUSER", "default", "-mget")
		}
		p := set.switchOver(0)
		for _, s := range c.sidecars {
			s.awaitReply("-CACHEDOWN c1", "GET", onC1.names[0])
			rig.Eventually(r, func() error {
				if strings.Contains(strings.Join(p.former.try(command{"CLIENT", "LIST"}), ""), "::"+s.Name+" ") {
					return fmt.Errorf("%s still has connections for plain keys", s.Name)
				}
				return nil
			})
			if reply := s.try(command{"SET", onC1.names[0], "lost"})[0]; !strings.Contains(reply, "Sentinels") {
				r.Fatalf("a write through %s: %s", s.Name, reply)
			}
			keys.without(onC1).want(s.endpoint)
		}
		onC1.want(p.former.endpoint)
		if unusable {
			c.first().awaitStatus("does not follow its Sentinels", "plain keys are refused")
			set.primary.do("ACL", "SETUSER", "default", "+mget")
		}

		toCatalog.Heal()
		for _, s := range c.sidecars {
			keys.wantAfterOutage(s.endpoint)
		}
		sessions("v2").write(c.sidecars[1].endpoint).on(set.primary).want(set.primary.endpoint)
	})
}
