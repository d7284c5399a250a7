package sql

import (
	"fmt"
	"testing"

	"ringside/internal/rig"
)

// P10: once a migration is acknowledged, no sidecar routes or splits a statement by the schema from before it.
func TestAMigrationCountsOnEverySidecarAtOnce(t *testing.T) {
	t.Parallel()
	c := start(t, plan{
		sidecars: 2, shards: 2, defaultLimits: true, sharded: map[string]string{"w": "id"},
		schema: `create table w (id bigint primary key, a int, b int);
			create function g() returns void language sql as 'select';
			create view v as select 0::bigint as id`,
	})
	rig.Soak(t)
	migrator, other := connect(t, c.endpoint()), connect(t, dsn(c.Sidecars[1].Postgres, "app", "app"))
	away := c.keysOn(1, 1, 1)[0]
	migrator.exec(fmt.Sprintf("insert into w values (%d, 10, 0), (%d, 10, 20)", c.keysOn(0, 1, 1)[0], away))
	const read = "select * from w where b = 20"
	other.want(fmt.Sprint(away, "|10|20"), read)
	migrator.exec("alter table w drop a, add a int default 5")
	other.want(fmt.Sprint(away, "|20|5"), read)
	migrator.exec("alter table w add c int default 6")
	other.want(fmt.Sprint(away, "|20|5|6"), read)

	other.exec("select g()")
	migrator.exec("create or replace function g() returns void language sql as 'update w set b = 99'")
	other.wantError("0A000", "select g()")

	other.want("1", "select count(*) from v")
	migrator.exec("create or replace view v as select id from w")
	other.want("2", "select count(*) from v")
}
