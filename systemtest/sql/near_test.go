package sql

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"ringside/internal/rig"
)

// nearLease leaves a busy machine the time to look at the sessions while a commit waits.
const nearLease = time.Second

// Guards P3 for near rows, in each way that a commit can take. The wait holds neither a session nor the view.
func TestSQLCommitsWaitForTheNearLease(t *testing.T) {
	t.Parallel()
	c := start(t, plan{
		sidecars: 2, shards: 2, config: "invalidation: off", viewTTL: "2s",
		settings: map[string]string{"max_prepared_transactions": "8"},
		schema: `create function touch() returns bigint language sql as $$ update notes set body = 'hidden' returning id $$;
create view touched as select touch()`,
		keyspaces: []string{
			`{ name: hot, pattern: "hot:{id:int}", table: users, value: name, ttl: 10m, near: 1s }`,
			`{ name: hotnote, pattern: "hotnote:{id:int}", table: notes, sharded: false, value: body, ttl: 10m, near: 1s }`,
		},
	})
	rig.Soak(t)
	for shard := range c.shards {
		connect(t, c.direct(shard, "ringside")).await("t", `select count(distinct tgrelid) >= 2 from pg_trigger
where tgname like 'ringside_report_%'`)
	}
	a, reader := connect(t, c.endpoint()), c.Sidecars[1]
	first, second := c.keysOn(0, 1, 1)[0], c.keysOn(1, 1, 1)[0]
	a.exec("insert into users values ($1, 'first'), ($2, 'first'); ", first, second)
	a.exec("insert into notes values (1, 'first')")
	user, update := fmt.Sprint("hot:", second), "update users set name = '%s' where id = %d; "

	for _, step := range []struct{ sql, key, want string }{
		{fmt.Sprintf(update, "alone", second), user, "alone"},
		{"begin; " + fmt.Sprintf(update, "block", second) + "commit", user, "block"},
		{"begin; " + fmt.Sprintf(update, "chain", second) + "commit and chain; rollback", user, "chain"},
		{"begin; " + fmt.Sprintf(update+update, "two", first, "two", second) + "commit", user, "two"},
		{"select * from touched", "hotnote:1", "hidden"},
	} {
		rig.Eventually(t, func() error {
			before := nearHits(reader)
			if reader.Try("GET", step.key); nearHits(reader) == before {
				return errors.New(step.key + " is not near yet")
			}
			return nil
		})
		began := time.Now()
		a.exec(step.sql)
		if took := time.Since(began); took < nearLease {
			t.Errorf("%s is answered after %v", step.sql, took)
		}
		reader.Want(step.want, "GET", step.key)
	}

	direct, console := connect(t, c.direct(1, "ringside")), connect(t, dsn(c.First().Postgres, "app", "pgbouncer"))
	name, answered := "last", make(chan error, 1)
	go func() {
		_, err := a.try(fmt.Sprintf(update, name, second))
		answered <- err
	}()
	direct.await(name, "select name from users where id = $1", second)
	rig.Await(t, "the release of the commit's session and lock", func() bool {
		servers := console.exec("show servers")
		locks := direct.exec("select count(*) from pg_locks where locktype = 'advisory' and classid = x'52530001'::int")
		return locks == "0" && strings.Contains(servers, "idle") && !strings.Contains(servers, "active")
	})
	if len(answered) > 0 {
		t.Error("the commit has held a session or a lock until its answer")
	}
	rig.Must(t, <-answered)
}

func nearHits(s *rig.Sidecar) float64 { return s.Metric("ringside_near_hits_total", `kind="row"`) }
