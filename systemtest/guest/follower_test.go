package guest

import (
	"fmt"
	"slices"
	"testing"

	"ringside/internal/realpgbouncer"
)

// Behind a transaction pooler, only the sidecar that follows has sessions on the server itself. Another one takes over
// when it is killed, and the last one, with invalidation switched off, leaves neither slot nor publication.
func TestOneSidecarFollowsFromBehindAPooler(t *testing.T) {
	t.Parallel()
	c := prepare(t, plan{
		schema:    `create table users (id bigint primary key, name text); insert into users values (1, 'first')`,
		keyspaces: []string{keyspace("user", "user:{id:int}", "users", "value: name")}, sidecars: 3,
	})
	db := c.databases[0]
	pooler := realpgbouncer.Start(t, db.DSN, realpgbouncer.Options{Mode: realpgbouncer.Transaction})
	db.listed = fmt.Sprintf("dsn: %q, direct_dsn: %q", pooler.DSN(), db.DSN)
	for _, s := range c.sidecars {
		s.start()
	}
	awaitQuery := func(want, query string) {
		t.Helper()
		c.eventually(func() error {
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
		c.first().await(name, "GET", "user:1")
		follower := db.query("select follower from ringside.cdc")
		at := slices.IndexFunc(c.sidecars, func(s *sidecar) bool { return s.Name == follower })
		c.must(c.sidecars[at].Kill())
		c.sidecars = slices.Delete(c.sidecars, at, at+1)
		db.exec("update users set name = name || '+'")
	}
	last := c.first()
	last.await("first++", "GET", "user:1")

	c.must(last.Stop())
	c.plan.config = "invalidation: off"
	last.start()
	awaitQuery("0", `select (select count(*) from pg_publication)
+ (select count(*) from pg_replication_slots where database = current_database())`)
	last.await("first++", "GET", "user:1")
	db.exec("alter table users alter name type text using upper(name)")
	last.await("FIRST++", "GET", "user:1")
}
