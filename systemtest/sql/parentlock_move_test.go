package sql

import (
	"testing"

	"ringside/internal/rig"
	"ringside/sidecar/config"
)

// P10: a lock on a parent does not stop the children of a shard that gets its first rows later.
func TestAParentsLockEndsWhenAnotherShardGetsRows(t *testing.T) {
	t.Parallel()
	c := start(t, plan{
		shards: 1, spares: 2, config: "invalidation: off", sharded: map[string]string{"posts": "id"},
		endpoint: []string{"idle_transaction: 0s"},
		schema:   "create table kinds (id int primary key); create table posts (id int primary key, kind int)",
	})
	rig.Soak(t)
	c.First().MustRun("table", "reference", "kinds", "--wait")
	for _, spare := range c.shards[1:] {
		c.First().MustRun("shard", "add", spare.Name, config.DSN(spare.DSN()).Bare(), "--wait")
	}
	c.First().MustRun("table", "shard", "users", "posts", "--by", "id", "--wait")
	c.First().MustRun("table", "shard", "orders", "--by", "tenant", "--wait")
	holder, other := connect(t, c.endpoint()), connect(t, c.endpoint())
	other.exec("alter table posts add foreign key (kind) references kinds on delete cascade")
	other.exec("insert into kinds values (1)")
	for _, move := range []struct{ key, to string }{{"1", "s2"}, {"2", "s3"}} {
		holder.exec("begin; select from kinds for update")
		c.First().MustRun("override", "set", move.key, move.to, "--wait")
		other.exec("insert into posts values (" + move.key + ", 1)")
		holder.wantError("40001", "delete from kinds")
		holder.exec("rollback")
	}
	other.want("2", "select count(*) from posts")
}
