package guest

import (
	"fmt"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// Guards P11 and P3: a sidecar with an empty data_dir starts while the home shard, which has the catalog, is down.
func TestANewSidecarStartsWithoutTheCatalog(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := prepare(t, plan{schema: usersAndItems, keyspaces: []string{userNames}, sidecars: 4, shards: 2, ownServer: true})
	c.Plan.Limits["shard_connect_timeout"] = "2s"
	c.Plan.SQL = []string{"users: [{ name: app, password: secret }]"}
	home, dsn := rig.RelayDSN(t, c.databases[0].DSN, nil)
	c.Plan.Catalog, c.Plan.Shards[0].DSN = dsn, dsn
	a1 := c.first()
	a1.MustStart()
	for _, key := range numbered("user", 20) {
		a1.Want("OK", "SET", key, "old")
	}
	a1.Want("OK", "SET", "plain", "kept")
	there := "user:" + c.databases[1].query(`select min(id)::text from users`)
	lost := "user:" + c.databases[0].query(`select min(id)::text from users`)
	cluster := a1.Page("/topology")

	for i, fail := range []func(){home.Refuse, func() { home.Heal(); home.Hold(rig.ToServer, rig.ToClient) }} {
		fail()
		added := c.sidecars[1+i]
		added.Join = nil // otherwise the running sidecars may be quicker than the shard
		added.MustStart()
		added.MustStop()
		added.Join = []string{a1.Gossip}
		added.MustStart()
		if !strings.Contains(added.Printed(), "starting with the topology of the shards") || added.Page("/topology") != cluster {
			t.Errorf("%s has started with %s", added.Name, added.Page("/topology"))
		}
		added.Want("kept", "GET", "plain")
		for _, writer := range []*sidecar{a1, added} {
			value := fmt.Sprint(writer.Name, i)
			writer.Want("OK", "SET", there, value)
			a1.Want(value, "GET", there)
			added.Want(value, "GET", there)
		}
		if reply := added.Try("GET", lost); !strings.HasPrefix(reply, "-SHARDDOWN s1") {
			t.Errorf("a row of the home shard: %s", reply)
		}
	}

	// A shard that has restarted may be an old backup, with a map by which it owns rows that have moved.
	home.Heal()
	home.Refuse()
	rig.Must(t, c.server.Kill())
	rig.Must(t, c.server.Restart(t.Context()))
	last := c.sidecars[3]
	last.Join = nil
	rig.Must(t, last.Launch())
	rig.Await(t, "the sidecar says why it waits", func() bool {
		page, err := last.TryPage("/readyz")
		return err != nil && strings.Contains(page, "may be old backups")
	})

	home.Heal()
	rig.Must(t, last.AwaitReady(t.Context()))
	for _, s := range c.sidecars {
		s.AwaitReply("old", "GET", lost)
	}
}
