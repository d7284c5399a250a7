package sql

import (
	"fmt"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// The fixture itself, without the endpoint: each shard takes the rows that keysOn names, and every sidecar serves them.
func TestTheRigServesRowsOfBothShards(t *testing.T) {
	c := twoShards(t)
	for shard := range c.shards {
		id := c.keysOn(shard, 1, 1)[0]
		owner := connect(t, c.direct(shard, "app"))
		owner.exec("insert into users values ($1, 'Ada') on conflict do nothing", id)
		owner.want("off", "show is_superuser")
		c.Sidecars[shard].Want("Ada", "GET", fmt.Sprintf("user:%d", id))
		got := dial(t, c.direct(shard, "app")).query(fmt.Sprintf("select name from users where id = %d", id))
		rig.Must(t, differ("by the wire", got, "Columns(name:25) Row(Ada) Complete(SELECT 1) Ready(I)"))
	}
	if page := c.First().Page("/readyz"); !strings.Contains(page, "ready") {
		t.Errorf("/readyz says %q", page)
	}
}
