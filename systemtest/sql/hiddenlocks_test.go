package sql

import (
	"strings"
	"testing"
)

// Promise P10: dynamic SQL does not lock a parent's rows on one shard only, wherever its words come from.
func TestALockOfAParentIsFoundInArguments(t *testing.T) {
	t.Parallel()
	c := start(t, plan{shards: 2, sharded: map[string]string{"posts": "author"}, config: "verify_rate: 0", schema: `
		create table kinds (id int primary key);
		create table posts (author int primary key, kind int);
		create table remarks (kind int, body text);
		create function run(sql text) returns int language plpgsql as $$ begin execute sql; return 1; end $$;
		create function locked(query text) returns int language plpgsql as $$
			begin execute query || ' for update'; return 1; end $$;
		create function kinds_with(clause text) returns int language plpgsql as $$
			begin execute 'select from kinds ' || clause; return 1; end $$;
		create function trimmed(body text) returns text language sql as 'select trim(body)';
		create function observe() returns trigger language plpgsql as $$ begin execute 'show timezone'; return new; end $$;
		create trigger observe before insert on remarks for each row execute function observe()`,
	}.withSettingsOfInit())
	c.First().MustRun("table", "reference", "kinds", "--wait")
	app := connect(t, c.endpoint())
	app.exec("alter table posts add foreign key (kind) references kinds")
	app.exec("alter table remarks add foreign key (kind) references kinds")
	app.exec("insert into kinds values (1)")
	for _, test := range []struct{ want, sql, argument string }{
		{"0A000", "select locked($1)", "select from kinds"},
		{"0A000", "select locked($1)", "table kinds"},
		{"0A000", "select kinds_with($1)", "for update"},
		{"0A000", "insert into notes values (run($1))", "select from kinds for update"},
		{"0A000", "insert into notes values (locked($1))", "select from kinds"},
		{"0A000", "insert into notes values (run($1))", "lock kinds"},
		{"0A000", "with n as (insert into notes values (2)) select run($1)", "lock posts"},

		{"", "select locked($1)", "select from notes"},
		{"", "select kinds_with($1)", "for no key update"},
		{"", "insert into notes values (run($1))", "select from kinds for share"},
		// The check of a foreign key looks like such a lock, so the words of data must not count.
		{"", "insert into remarks values (1, trimmed($1))", "select a kind for update"},
		{"", "select run($1)", "insert into remarks values (1, 'ready for update')"},
	} {
		literal := strings.Replace(test.sql, "$1", "$$"+test.argument+"$$", 1)
		for sql, args := range map[string][]any{test.sql: {test.argument}, literal: nil} {
			app.exec("begin")
			if _, err := app.try(sql, args...); sqlState(err) != test.want {
				t.Errorf("%s %q: got %v, want %q", sql, args, err, test.want)
			}
			app.exec("rollback")
		}
	}
}
