package guest

import (
	"fmt"
	"testing"
)

// The rig itself: rows are served for an owner that is no superuser, and a keyspace can be added.
func TestAPlainOwnerIsServed(t *testing.T) {
	t.Parallel()
	c := start(t, plan{
		schema: usersAndItems + `;
			insert into users values (1, 'Ada'); insert into items values (1, 'lamp')`,
		keyspaces: []string{userNames},
		sidecars:  2,
	})
	c.awaitFollowing()
	c.first().want("Ada", "GET", "user:1")
	c.exec("update users set name = 'Grace'")
	c.sidecars[1].await("Grace", "GET", "user:1")

	c.plan.keyspaces = append(c.plan.keyspaces, itemNames)
	c.reload()
	c.first().want("lamp", "GET", "item:1")
	c.eventually(func() error { // gossip has to tell of the other sidecar's reload
		if o := c.first().run("status"); o.code != 0 {
			return fmt.Errorf("ringside status: %+v", o)
		}
		return nil
	})
	if got := c.databases[0].query("select current_setting('is_superuser')"); got != "off" {
		t.Errorf("is_superuser is %s", got)
	}
}
