package sql

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// Guards that RETURNING with OLD and NEW gives on several shards what one server gives. Before PostgreSQL 18 that is
// the server's error.
func TestReturningOldAndNewOnSeveralShards(t *testing.T) {
	c := twoShards(t)
	first, second := c.keysOn(0, 780000, 2), c.keysOn(1, 780000, 2)
	fill := fmt.Sprintf("insert into users values (%d, 'before', 1), (%d, 'before', 2); insert into notes values (780, 'before')",
		first[0], second[0])
	const oneServer = `create temporary table users (like users including all);
		create temporary table notes (like notes including all);`
	app, server := connect(t, c.endpoint()), connect(t, c.direct(0, "app"))
	answer := func(of *client, setUp, sql string) string {
		of.exec("begin;" + setUp)
		defer of.exec("rollback")
		rows, err := of.try(sql)
		return fmt.Sprint(slices.Sorted(strings.SplitSeq(rows, "\n")), sqlState(err))
	}
	for _, sql := range []string{
		"update users set name = 'after' where name = 'before' returning old.name, new.name, name",
		"update users u set visits = visits + 1 where name = 'before' returning old.*, new, (select new.visits - old.visits)",
		"update users set name = 'after' where name = 'before' returning with (old as was, new as old) was.name, old.name",
		"update users old set name = 'after' where name = 'before' returning old.name",
		"update users set name = 'after' where name = 'before' and exists (select from users old where old.id = users.id) " +
			"returning old.name",
		"delete from users where name = 'before' returning old.id, new.id",
		"merge into users u using (values ('before')) s (name) on u.name = s.name when matched then update set visits = 9 " +
			"returning old.visits, new.visits",
		"update notes set body = (select sum(visits) from users where name = 'before') where id = 780 " +
			"returning old.body, new.body",
	} {
		got, want := answer(app, fill, sql), answer(server, oneServer+fill, sql)
		// An older server may get the words as the alias of WITH (OLD AS ...), which is a syntax error there.
		if bothRefuse := strings.HasPrefix(got, "[]42") && strings.HasPrefix(want, "[]42"); got != want && !bothRefuse {
			t.Errorf("%s: got %s, want %s", sql, got, want)
		} else if bothRefuse && c.since(18) {
			t.Errorf("%s: got %s", sql, got)
		}
	}
	refused := []string{
		"with changed as (update users set name = 'after' where name = 'before' returning old.name) select * from changed",
		"update users set name = (select max(name) from users) where name = 'before' returning old.name",
		"update notes set body = '' returning (select count(*) from users where name = old.body)",
	}
	if c.since(18) {
		refused = append(refused, fmt.Sprintf("update users set id = %d where id = %d returning old.id", second[1], first[0]))
	}
	for _, sql := range refused {
		app.exec("begin;" + fill)
		_, err := app.try(sql)
		isNamed := sqlState(err) == "0A000" && strings.Contains(err.Error(), "OLD or NEW")
		isUnknown := sqlState(err) == "42P01" && !c.since(18)
		if !isNamed && !isUnknown {
			t.Errorf("%s: the refusal does not name the feature: %v", sql, err)
		}
		app.exec("rollback")
	}
}

// Guards that shards compare NOT NULL by the column. Only PostgreSQL 18 has a constraint for it, so a shard that is yet
// to be upgraded is imitated by one that names the constraint otherwise.
func TestShardsCompareNotNullByTheColumn(t *testing.T) {
	c := twoShards(t)
	app := connect(t, c.endpoint())
	app.exec(`do $$ begin
		execute format('alter table users add age int constraint %I not null default 0', 'on_' || inet_server_port());
	end $$`)
	app.exec("alter table users drop age")
	port := fmt.Sprint(c.shards[0].Port())
	t.Cleanup(func() { app.exec("alter table users drop if exists age") })
	app.wantError("0A000", `do $$ begin
		execute 'alter table users add age int default 0' || case inet_server_port() when `+port+` then ' not null' else '' end;
	end $$`)
}
