package plan

import (
	"fmt"
	"testing"

	"ringside/internal/sql/bind"
)

func TestFormsOfProcessIDs(t *testing.T) {
	const terminate = "select pg_terminate_backend(a.pid) from pg_stat_activity a where "
	params := &bind.Params{Formats: []int16{0, 1}, Values: [][]byte{[]byte("7"), {0, 0, 1, 0}}}
	for sql, want := range map[string]string{
		"select pg_backend_pid()":                              "own",
		"select 1, pg_catalog.pg_backend_pid()::text as pid":   "own",
		"select pg_backend_pid() = any(pg_blocking_pids(1))":   "",
		"select pg_backend_pid() from t":                       "",
		"select pg_cancel_backend(5)":                          "5 alone",
		"select pg_cancel_backend('5'::int) as done":           "5 alone",
		"select pg_catalog.pg_terminate_backend($1)":           "7 alone",
		"select pg_terminate_backend($2) done":                 "256 alone",
		"select pg_terminate_backend(5, 100)":                  "5",
		"select pg_cancel_backend(5) where false":              "5",
		"select pg_cancel_backend(5 + 1)":                      "0",
		"select mine.pg_cancel_backend(5)":                     "",
		"explain select pg_cancel_backend(5)":                  "",
		terminate + "a.datname = 'd'":                          "0 of d",
		terminate + "pid <> pg_backend_pid() and datname = $1": "0 of 7",
		terminate + "datname = 'd' and (true or false)":        "0 of d",
		terminate + "datname = 'd' and true or true":           "0",
		terminate + "not datname = 'd'":                        "0",
		terminate + "datname = 'd' || 'e'":                     "0",

		"select pg_terminate_backend(5) from pg_stat_activity where datname = 'd'": "5",
	} {
		s, _ := analyzeText(t, sql)
		text, got := s.ProcessText([]byte(sql), false, params), ""
		for range text.OwnIDs() {
			got += "own"
		}
		for _, call := range text.Signals() {
			if got += fmt.Sprint(call.PID); call.Alone {
				got += " alone"
			}
		}
		if name := text.SignalledDatabase(); name != nil {
			got += " of " + string(name)
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", sql, got, want)
		}
	}
}
