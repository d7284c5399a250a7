package bind

import (
	"strings"
	"testing"
)

// A name that is missed loses a client's setting. A needless "?" keeps a session from the pool.
func TestTheSettingsThatCodeChangesForTheSession(t *testing.T) {
	for code, want := range map[string]string{
		`select pg_catalog.SET_CONFIG(/* c */ 'App.A'::text, f(1, 2), false)`:                      "app.a",
		`begin set "app.a" = 1; if x then set session app."b" to 2; end if; set work_mem = 1; end`: "app.a app.b work_mem",
		`set role other`: "*",
		`reset all`:      "*",
		`set local app.a = 1; set constraints all deferred; select set_config(k, v, true), set_config(k, v, 't')`: "",
		`update t set a.b = 1; raise notice 'set app.a = 1' -- set_config(k, v, false)`:                           "",
		`select set_config(s.name, '1', false) from pg_settings s`:                                                "*",
		`select set_config('app.' || k, v, false)`:                                                                "?",
		`select set_config('app.a', v, is_local)`:                                                                 "app.a",
		`execute format('set app.a = %L', v)`:                                                                     "app.a",
		`execute 'select set_config(''app.a'', $1, false)' using v`:                                               "app.a",
		`execute 'set role ' || r`:                                                                                "*",
		`execute format('set %I = %L', k, v)`:                                                                     "?",
		`execute format('set app.a_%s = 1', k)`:                                                                   "?",
		`execute 'set ' || k || ' = 1'`:                                                                           "?",
		`execute 'set local ' || k || ' = 1'`:                                                                     "",
		`q := 'update ' || t || ' set ' || c; execute q`:                                                          "",
		`raise notice 'set % rows', n; execute 'analyze t'`:                                                       "",
		`select body into q from jobs; execute q`:                                                                 "?",
		`execute 'select 1'; execute given`:                                                                       "?",
		`create trigger t after insert on t execute function f()`:                                                 "",
		`plpy.execute("set app.a = 1")`:                                                                           "app.a",
		`if op = 'set' then execute 'select 1'; end if`:                                                           "",
		`set_config(`: "?",
	} {
		changes := readSettings(code, []string{"given"}, false).lasting
		got := strings.Join(changes.Names, " ")
		if changes.Unnamed() {
			got += "?"
		}
		if got != want {
			t.Errorf("%s: %q, want %q", code, got, want)
		}
	}
}
