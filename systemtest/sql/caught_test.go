package sql

import (
	"fmt"
	"testing"
)

// caughtInsert is a Query of the form that Sequelize sends for findOrCreate.
func caughtInsert(rest string) string {
	return fmt.Sprintf(`create or replace function pg_temp.f(out r users, out detail text) returns record as $f$ begin
		insert into users %s returning * into r;
		exception when unique_violation then get stacked diagnostics detail = pg_exception_detail;
		end $f$ language plpgsql;
		select (f.r).name, (f.r).visits, f.detail from pg_temp.f(); drop function if exists pg_temp.f();`, rest)
}

// TestORMs has the violations across shards, drawn ids and reference tables.
func TestAnInsertInATemporaryFunctionCatchesItsViolation(t *testing.T) {
	const remove, read = "delete from users where id = {id}", "select name from users where id = {id}"
	grace := caughtInsert("(id, name) values ({id}, 'Grace')")
	likePostgres(t, []scenario{
		{name: "a new row", run: func(p *play) {
			p.client().query(remove, "begin", grace, "rollback", read, "begin", grace, "commit", read)
		}},
		{name: "a violation leaves the transaction as it was", run: func(p *play) {
			p.client().query("begin", grace, "update users set visits = 1 where id = {id}", grace, "savepoint s", remove,
				grace, grace, read, "rollback to s", read, "commit")
		}},
		{name: "a skipped row", run: func(p *play) {
			p.client().query("begin", caughtInsert("(id) values ({id}) on conflict do nothing"), "commit")
		}},
		{name: "another error fails the transaction", run: func(p *play) {
			p.client().query("begin", remove, "savepoint s", caughtInsert("(id, visits) values ({id}, null)"), grace,
				"rollback to s", grace, "commit", read)
		}},
		{name: "a large row", run: func(p *play) {
			large := caughtInsert("(id, name) values ({id}, repeat('x', 2000000))")
			p.client().query("begin", remove, large, large, "rollback")
		}},
	})
}
