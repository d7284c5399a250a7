package guest

import (
	"testing"
)

// Rows are served for an owner that is no superuser, and a keyspace can be added.
func TestAPlainOwnerIsServed(t *testing.T) {
	t.Parallel()
	c := start(t, plan{
		schema: usersAndItems + `;
			insert into users values (1, 'Ada'); insert into items values (1, 'lamp')`,
		keyspaces: []string{userNames},
		sidecars:  2,
	})
	c.awaitFollowing()
	c.first().Want("Ada", "GET", "user:1")
	c.exec("update users set name = 'Grace'")
	c.sidecars[1].AwaitReply("Grace", "GET", "user:1")

	c.Plan.Keyspaces = append(c.Plan.Keyspaces, itemNames)
	c.reload()
	c.first().Want("lamp", "GET", "item:1")
	c.first().awaitAllWell() // gossip has to tell of the other sidecar's reload
	if got := c.databases[0].query("select current_setting('is_superuser')"); got != "off" {
		t.Errorf("is_superuser is %s", got)
	}
}
