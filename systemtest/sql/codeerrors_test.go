package sql

import (
	"fmt"
	"testing"
)

// P10: code that has read one shard's part of a table must not tell the client that a row is missing.
func TestAnErrorFromIncompleteRowsIsARefusal(t *testing.T) {
	c := drawingUnseen(t)
	a, away := connect(t, c.endpoint()), c.keysOn(1, 5000, 1)[0]
	a.exec(fmt.Sprintf("insert into people values (%d, 'away') on conflict do nothing", away))
	a.exec(`create or replace function name_in(tbl text, key bigint) returns text language plpgsql as $$
		declare name text;
		begin execute format('select name from %I where id = $1', tbl) into strict name using key; return name; end$$`)
	incomplete, complete := fmt.Sprintf("select name_in('people', %d)", away), "select name_in('labels', -1)"
	for _, sql := range []string{
		incomplete,
		fmt.Sprintf("do $$begin execute 'select 1 / count(*) from peo' || 'ple where id = %d'; end$$", away),
		fmt.Sprintf("do $$begin assert exists (select from people where id = %d); end$$", away),
	} {
		if got := a.outcome(sql); got != "error 0A000" {
			t.Errorf("%s: got %s", sql, got)
		}
	}
	a.wantError("0A000", "select name_in('people', $1)", away)
	a.wantError("P0002", complete)

	for sql, state := range map[string]string{incomplete: "0A000", complete: "P0002"} {
		a.exec("begin; select count(*) from people; insert into labels (name) values ('kept'); savepoint s")
		a.wantError(state, sql)
		a.wantError("25P02", "select 1")
		a.exec("rollback to s; release s")
		a.want("1", "select count(*) from labels where name = 'kept'")
		a.wantError(state, sql)
		a.wantError("25P02", "select 1")
		a.exec("commit")
		a.want("0", "select count(*) from labels where name = 'kept'")
	}
}
