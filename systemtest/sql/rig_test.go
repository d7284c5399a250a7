package sql

import (
	"fmt"
	"strings"
	"testing"
)

// The rig itself, without the endpoint: each shard takes the rows that keysOn names, and every sidecar serves them.
func TestTheRigServesRowsOfBothShards(t *testing.T) {
	t.Parallel()
	c := twoShards(t)
	for shard := range c.shards {
		id := c.keysOn(shard, 1, 1)[0]
		owner := connect(t, c.direct(shard, "app"))
		owner.exec("insert into users values ($1, 'Ada') on conflict do nothing", id)
		owner.want("off", "show is_superuser")
		c.sidecars[shard].wantGet(fmt.Sprintf("user:%d", id), "Ada")
		got := dial(t, c.direct(shard, "app")).query(fmt.Sprintf("select name from users where id = %d", id))
		must(t, differ("by the wire", got, "Columns(name:25) Row(Ada) Complete(SELECT 1) Ready(I)"))
	}
	if page := c.first().page("/readyz"); !strings.Contains(page, "ready") {
		t.Errorf("/readyz says %q", page)
	}
}
