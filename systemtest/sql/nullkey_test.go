package sql

import (
	"fmt"
	"strings"
	"testing"
)

const (
	nullableMemo = `create table memo (id int primary key, team_id bigint not null references team on delete set null);
		insert into memo select i, i from generate_series(1, 20) i`
	dropNotNull = "alter table memo alter team_id drop not null"
	needsKey    = "needs a value in its shard key team_id"
)

// Promise P10: a migration may make a shard key nullable, but no row gets a key that no shard owns.
func TestNoRowLosesItsShardKey(t *testing.T) {
	t.Parallel()
	m := startTeams(t, plan{})
	m.migrate(nullableMemo, "delete from doc", "delete from page")
	m.refuses(needsKey, dropNotNull+"; update memo set team_id = null")
	if notices := m.migrate(dropNotNull); !strings.Contains(notices, "may be null") {
		t.Errorf("the notices are %q", notices)
	}
	for shard := range m.shards { // a plain write would then skip the guard
		m.awaitFenced(m.First(), fmt.Sprint(m.keysOn(shard, 1, 1)[0]))
	}
	for range 2 {
		for _, sql := range []string{
			"insert into memo values (21, null)",
			"insert into memo (id) values (21)",
			"insert into memo values (21, {B}), (22, null)",
			"begin; insert into memo values (21, {A}), (22, null); commit",
			"insert into memo select id + 20, nullif(team_id, {B}) from memo",
			"insert into memo values ({B}, {B}) on conflict (id) do update set team_id = null",
			"update memo set team_id = null",
			"update memo set team_id = null where team_id = {A}",
			"update memo set team_id = null where team_id = {B}",
			"update memo set team_id = nullif(team_id, {B}) where id = {B}",
			"update memo set team_id = default where team_id = {B}",
			"delete from team where id = {B}",
		} {
			m.app.wantError("0A000", m.keys.Replace(sql))
		}
	}
	for shard := range m.shards {
		direct := connect(t, m.direct(shard, "app"))
		direct.wantError("0A000", "insert into memo values (21, null)")
		direct.wantError("0A000", "update memo set team_id = null")
	}
	m.wantPlaced("memo", 20)

	// The guards of earlier releases have let such rows in. They are read as one group, and can be changed.
	for shard := range m.shards {
		m.admin(shard, fmt.Sprintf("set ringside.mover = on; insert into public.memo values (%d, null)", 21+shard))
	}
	m.app.want("2", "select count(*) from memo where id > 20 group by team_id")
	m.app.want("21", "select count(*) from (select distinct team_id from memo) d")
	m.app.want("2", "select count(*) over (partition by team_id) from memo where id > 20 order by id limit 1")
	m.migrate("update memo set id = id where id > 20", "delete from memo where team_id is null")
	m.migrate("alter table memo alter team_id set not null")
	m.wantPlaced("memo", 20)
}

// One shard gives the right answers for such rows, and no move starts while there can be any.
func TestOneShardTakesRowsWithoutAShardKey(t *testing.T) {
	t.Parallel()
	m := startTeams(t, plan{shards: 1})
	m.app.exec(nullableMemo)
	m.First().MustRun("table", "shard", "memo", "--by", "team_id", "--wait")
	m.app.exec(dropNotNull + "; update memo set team_id = null where id > 18; insert into memo values (21, null)")
	m.app.want("3", "select count(*) from memo where team_id is null")
}
