package bind

import "testing"

// Code that is missed may lock one shard only. Needless code costs a look at all locks, and may be refused for those of
// its foreign keys or its DDL.
func TestWhichCodeRunsSQLFromRows(t *testing.T) {
	for body, want := range map[string]bool{
		`execute new.sql`: true,
		`select sql into q from jobs; execute 'select 1'; execute q`:                  true,
		`for r in select * from jobs loop a := r.sql; b := a; execute b; end loop`:    true,
		`execute (select sql from jobs)`:                                              true,
		`select clause into c from jobs; execute format('select from %I %s', 'k', c)`: true,
		`execute format('%2$s %1$I', 'k', old.command)`:                               true,

		`execute format('insert into %s values (%L)', tg_table_name, new.body)`:         false,
		`execute 'insert into log values (' || quote_literal(lower(new.body)) || ')'`:   false,
		`execute 'insert into log values ($1)' using new.body`:                          false,
		`for r in select * from jobs loop execute 'alter table ' || r.name; end loop`:   false,
		`select name into n from jobs; q := format('drop table %s', n); execute q`:      false,
		`for r in select * from pg_tables loop execute 'analyze ' || r.name; end loop`:  false,
		`select sql into q from jobs`:                                                   false,
		`create trigger t after insert on jobs for each row execute function f(new.id)`: false,
	} {
		source := "begin " + body + "; end"
		if got := readRoutine(source).executesData(source); got != want {
			t.Errorf("%s: %v, want %v", body, got, want)
		}
	}
}
