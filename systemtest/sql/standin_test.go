package sql

import (
	"fmt"
	"testing"

	"ringside/internal/rig"
)

// Guards P11 and P10. It is the short form of TestAnOutageStopsOnlyWhatNeedsItsServer.
func TestAnotherShardStandsInOnlyWhereItsAnswerIsTheSame(t *testing.T) {
	t.Parallel()
	c := install(t, bare(2))
	id, app := c.keysOn(1, 1, 1)[0], connect(t, c.endpoint())
	app.exec(fmt.Sprintf("insert into users values (%d, 'Ada'); insert into notes values (1)", id))
	rig.Must(t, c.shards[0].Kill())
	rig.Eventually(t, func() error { // a pooled session may be the first to learn of it
		_, err := app.try("/* ringside: shard=s1 */ select")
		return differ("the home shard", sqlState(err), "08006")
	})

	app.want("1", "select 1")
	app.want("Ada", "select name from users where id = $1", id)
	for _, sql := range []string{"select count(*) from notes", "select count(*) from users", "select pg_current_wal_lsn()"} {
		app.wantError("08006", sql)
	}
}
