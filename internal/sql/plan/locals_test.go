package plan

import (
	"strings"
	"testing"

	"ringside/internal/sql/bind"
)

// A statement that is read wrongly here would store one role's rows as another's.
func TestLocalSettingsAreReadOnlyWhereCertain(t *testing.T) {
	const pairs = "select set_config(el->>0, el->>1, true) from json_array_elements($1::json) el"
	for _, c := range []struct {
		sql    string
		values []string
		want   string
	}{
		{"set local role reader", nil, "role"},
		{"SET LOCAL App.User_ID = 7", nil, "app.user_id"},
		{"set local time zone 'UTC'", nil, "timezone"},
		{"set role reader", nil, ""},
		{"set local role to default", nil, ""},
		{"set local work_mem from current", nil, ""},
		{"set transaction read only", nil, ""},
		{"select set_config('Role', 'a', true) as r, pg_catalog.set_config($1, $2::text, true)", []string{"a.b", "é"},
			"role=a a.b=é"},
		{"select set_config('role', 'a', false)", nil, ""},
		{"select set_config('role', 'a', 't')", nil, ""},
		{"select set_config('role', null, true)", nil, ""},
		{"select set_config('role', lower('A'), true)", nil, ""},
		{"select set_config('role', $1::varchar(1), true)", []string{"ab"}, ""},
		{"select set_config('role', $2, true)", []string{"a", "b"}, ""},
		{"select set_config('role', $1, true)", nil, ""},
		{"select set_config('role', $1, true)", []string{"\xff"}, ""},
		{"select set_config('no name', 'a', true)", nil, ""},
		{"select set_config('role', 'a', true), 1", nil, ""},
		{"select set_config('role', 'a', true) where false", nil, ""},
		{"select set_config('role', 'a', true) limit 0", nil, ""},
		{"select set_config('role', 'a', true) from t", nil, ""},
		{"select own.set_config('role', 'a', true)", nil, ""},
		{"explain select set_config('role', 'a', true)", nil, ""},
		{pairs, []string{`[["role", "a"], ["app.x", ""]]`}, "role=a app.x="},
		{pairs, []string{`[["role", null]]`}, ""},
		{pairs, []string{`[["app.x", 1]]`}, ""},
		{pairs, []string{`[["app.x", "\ud800"]]`}, ""},
		{strings.NewReplacer(">>0", ">>1", ">>1", ">>0").Replace(pairs), []string{`[["role", "a"]]`}, ""},
		{pairs + " where false", []string{`[["role", "a"]]`}, ""},
	} {
		st, text := analyzeText(t, c.sql)
		var params bind.Params
		for _, value := range c.values {
			params.Values = append(params.Values, []byte(value))
		}
		var got []string
		if st.Locals != nil {
			for _, s := range st.Locals.Read(text, &params, true) {
				if s.Set == "" {
					s.Name += "=" + s.Value
				}
				got = append(got, s.Name)
			}
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s %q: got %q, want %q", c.sql, c.values, got, c.want)
		}
	}
}

func TestSessionSettingsAreReadOnlyWhereCertain(t *testing.T) {
	for sql, want := range map[string]string{
		"set session timezone to 'UTC'": "timezone",
		"set time zone local":           "timezone",
		"set names 'utf8'":              "client_encoding",
		"reset App.User_ID":             "app.user_id",
		"reset all":                     AnySetting,
		"set session characteristics as transaction read only, deferrable": "default_transaction_read_only " +
			"default_transaction_deferrable",
		"show time zone":                   "timezone as TimeZone",
		"show transaction isolation level": "transaction_isolation as transaction_isolation",
		"select set_config('a.b', 'c', false) as x, set_config('Jit', 'on', false)": "a.b jit as x set_config",

		"show all":                                     "",
		"set local jit = on":                           "",
		"set transaction read only":                    "",
		"set constraints all deferred":                 "",
		"select set_config('*', '', false)":            "",
		"select set_config('jit', 'on', 'f')":          "",
		"select set_config('jit', 'on', false) from t": "",
		"select set_config('jit', 'on', false), set_config('geqo', 'on', true)": "",
	} {
		st, text := analyzeText(t, sql)
		var got []string
		if st.Session != nil {
			for _, s := range st.Session.Read(text, &bind.Params{}, true) {
				got = append(got, s.Name)
			}
		}
		if got != nil && st.Session.Columns != nil {
			got = append(got, "as", strings.Join(st.Session.Columns, " "))
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: got %q, want %q", sql, got, want)
		}
	}
}

func TestResetsOfPools(t *testing.T) {
	for sql, want := range map[string]Reset{
		"SELECT pg_advisory_unlock_all()": UnlockAll, "CLOSE ALL": CloseAll, "UNLISTEN *": UnlistenAll,
		"RESET ALL": ResetAll, "close c": NoReset, "unlisten c": NoReset, "reset role": NoReset,
		"select pg_advisory_unlock_all() as done": NoReset, "select pg_advisory_unlock_all() from t": NoReset,
		"select pg_advisory_unlock_all(), 1": NoReset, "select": NoReset,
	} {
		if st, _ := analyzeText(t, sql); st.Reset != want {
			t.Errorf("%s: got %d, want %d", sql, st.Reset, want)
		}
	}
}
