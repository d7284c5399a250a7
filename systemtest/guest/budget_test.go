package guest

import (
	"fmt"
	"testing"
	"time"

	"ringside/internal/rig"
)

// slowUsers makes each write hold its session for a while.
const slowUsers = usersAndItems + `;
	create function dawdle() returns trigger language plpgsql as 'begin perform pg_sleep(0.2); return new; end';
	create trigger dawdle before insert or update on users for each row execute function dawdle()`

// Guards P6: `shard set` raises and lowers the sessions that running sidecars take, and counts over their files.
func TestShardSetChangesTheBudget(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	const small, large = 6, 40
	c := start(t, plan{schema: slowUsers, keyspaces: []string{userNames}, sidecars: 2, maxConnections: small})
	stop := c.writeSlowly(2 * large)
	c.awaitSessions(1, small)
	c.first().MustRun("shard", "set", "s1", "--max-connections", fmt.Sprint(large))
	c.awaitSessions(2*small, large)
	stop()

	for _, s := range c.sidecars {
		s.MustStop()
		s.MustStart()
	}
	stop = c.writeSlowly(2 * large)
	c.awaitSessions(2*small, large)
	c.first().MustRun("shard", "set", "s1", "--max-connections", fmt.Sprint(small))
	c.awaitSessions(1, small)
	stop()
	c.first().Want("OK", "SET", "user:1", "served")
}

// writeSlowly keeps writers busy with rows of their own until stop is called. They ask for more than any budget gives,
// so their errors say nothing.
func (c *cluster) writeSlowly(writers int) (stop func()) {
	var steps []func()
	for i, key := range numbered("user", writers) {
		steps = append(steps, func() { c.sidecars[i%len(c.sidecars)].Try("SET", key, "slow") })
	}
	return rig.Background(c.t, 100*time.Millisecond, steps...)
}

// awaitSessions waits until the sidecars together have between least and most sessions for rows on the first shard.
func (c *cluster) awaitSessions(least, most int) {
	c.t.Helper()
	rig.Eventually(c.t, func() error {
		n := rig.Decode[int](c.t, c.databases[0].query(`select count(*)::text from pg_stat_activity
			where datname = current_database() and application_name = 'ringside'`))
		if n < least || n > most {
			return fmt.Errorf("%d sessions, want %d to %d", n, least, most)
		}
		return nil
	})
}
