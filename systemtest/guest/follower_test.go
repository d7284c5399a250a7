package guest

import (
	"fmt"
	"slices"
	"testing"

	"ringside/internal/local/realpgbouncer"
	"ringside/internal/rig"
)

// Behind a transaction pooler, only the sidecar that follows has sessions on the server itself. Another one takes over
// when it is killed, and the last one, with invalidation switched off, leaves neither slot nor publication.
func TestOneSidecarFollowsFromBehindAPooler(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := prepare(t, plan{
		schema:    `create table users (id bigint primary key, name text); insert into users values (1, 'first')`,
		keyspaces: []string{keyspace("user", "user:{id:int}", "users", "value: name")}, sidecars: 3,
	})
	db := c.databases[0]
	pooler := realpgbouncer.Start(t, db.DSN, realpgbouncer.Options{Mode: realpgbouncer.Transaction})
	c.Plan.Shards[0] = rig.Shard{DSN: pooler.DSN(), Keys: []string{fmt.Sprintf("direct_dsn: %q", db.DSN)}}
	for _, s := range c.sidecars {
		s.MustStart()
	}
	awaitQuery := func(want, query string) {
		t.Helper()
		rig.Eventually(t, func() error {
			if got := db.query(query); got != want {
				return fmt.Errorf("%s gives %s, want %s", query, got, want)
			}
			return nil
		})
	}
	for name := "first"; len(c.sidecars) > 1; name += "+" {
		c.awaitFollowing()
		awaitQuery("2", `select count(*) from pg_stat_activity
where datname = current_database() and application_name = 'ringside changes'`)
		c.first().AwaitReply(name, "GET", "user:1")
		follower := db.query("select follower from ringside.cdc")
		at := slices.IndexFunc(c.sidecars, func(s *sidecar) bool { return s.Name == follower })
		rig.Must(t, c.sidecars[at].Kill())
		c.sidecars = slices.Delete(c.sidecars, at, at+1)
		db.exec("update users set name = name || '+'")
	}
	last := c.first()
	last.AwaitReply("first++", "GET", "user:1")

	last.MustStop()
	c.Plan.Config += "\ninvalidation: off"
	last.MustStart()
	awaitQuery("0", `select (select count(*) from pg_publication)
+ (select count(*) from pg_replication_slots where database = current_database())`)
	last.AwaitReply("first++", "GET", "user:1")
	db.exec("alter table users alter name type text using upper(name)")
	last.AwaitReply("FIRST++", "GET", "user:1")
}
