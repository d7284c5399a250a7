package sql

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// consoleRows returns the rows of a SHOW command that have all the values, each by the names of its columns.
func consoleRows(t *testing.T, console *client, command string, having map[string]string) (rows []map[string]string) {
	t.Helper()
	results, err := console.PgConn().Exec(t.Context(), command).ReadAll()
	rig.Must(t, err)
	for _, values := range results[0].Rows {
		row, matches := map[string]string{}, true
		for i, column := range results[0].FieldDescriptions {
			row[column.Name] = string(values[i])
			if want, asked := having[column.Name]; asked && want != row[column.Name] {
				matches = false
			}
		}
		if matches {
			rows = append(rows, row)
		}
	}
	return rows
}

// consoleRow waits until exactly one row has all the values.
func consoleRow(t *testing.T, console *client, command string, having map[string]string) (row map[string]string) {
	t.Helper()
	rig.Eventually(t, func() error {
		rows := consoleRows(t, console, command, having)
		if len(rows) != 1 {
			return fmt.Errorf("%s has %d rows with %v: %v", command, len(rows), having, consoleRows(t, console, command, nil))
		}
		row = rows[0]
		return nil
	})
	return row
}

func TestConsolePairsAClientWithItsSession(t *testing.T) {
	c := oneShard(t)
	console := connect(t, dsn(c.First().Postgres, "app", "pgbouncer"))
	a := connect(t, c.endpoint()+"&application_name=console_test")
	a.exec("begin")
	pid, _, _ := strings.Cut(a.exec("select pid, 'private text' from pg_backend_pid() pid"), "|")

	session := consoleRow(t, console, "show servers",
		map[string]string{"remote_pid": pid, "database": "app/s1", "user": "app", "state": "active", "addr": "127.0.0.1"})
	consoleRow(t, console, "show clients", map[string]string{
		"application_name": "console_test", "database": "app", "user": "app", "state": "active", "addr": "127.0.0.1",
		"ptr": session["link"], "link": session["ptr"],
	})
	// Guards P13: pg_stat_activity does not show one role where the clients of another come from.
	consoleRow(t, connect(t, dsn(c.First().Postgres, "other", "pgbouncer")), "show clients", map[string]string{
		"application_name": "console_test", "addr": "", "port": "0", "request_time": "1970-01-01 00:00:00 UTC",
	})
	if pool := consoleRow(t, console, "show pools", map[string]string{"user": "app"}); pool["sv_active"] == "0" {
		t.Errorf("no session is active: %v", pool)
	}
	consoleRow(t, console, "show pools", map[string]string{"user": "batch", "pool_mode": "session"})
	for _, view := range []string{"clients", "servers", "config", "databases", "users"} {
		if text := console.exec("show " + view); strings.Contains(text, password) || strings.Contains(text, "private") {
			t.Errorf("show %s has a password or a statement: %s", view, text)
		}
	}

	a.exec("commit")
	consoleRow(t, console, "show clients", map[string]string{"application_name": "console_test", "link": ""})
	for column, value := range consoleRow(t, console, "show stats_totals", map[string]string{"database": "app"}) {
		if value == "0" && column != "wait_time" {
			t.Errorf("%s is 0 after a transaction", column)
		}
	}
	psql := rig.Command{}.Run(t, c.postgresTool("psql"), "-X", "-c", "SHOW POOLS",
		dsn(c.First().Postgres, "app", "pgbouncer"))
	if out := psql.Succeeds().Stdout; !strings.Contains(out, "cl_waiting") {
		t.Errorf("psql printed %s", out)
	}
}

func TestAWantOfSessionsShowsEverywhere(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	const budget = 6
	c := start(t, plan{maxConnections: budget, queryWait: "3s"})
	s := c.First()
	held := 0
	for ; ; held++ { // each client keeps a session, until one is refused
		_, err := connect(t, dsn(s.Postgres, "batch", "app")).try("select 1")
		if held > 0 && sqlState(err) == "53300" {
			break
		}
		if err != nil || held == budget {
			t.Fatalf("%d sessions are held, and the next client got %v", held, err)
		}
	}

	consoleRow(t, connect(t, dsn(s.Postgres, "app", "pgbouncer")), "show pools",
		map[string]string{"user": "batch", "sv_active": fmt.Sprint(held), "cl_waiting": "0"})
	var pools struct {
		SQL struct {
			InUse int `json:"in_use"`
			Shed  int
		}
	}
	rig.Must(t, json.Unmarshal([]byte(s.Page("/pools")), &pools))
	if pools.SQL.InUse != held || pools.SQL.Shed == 0 {
		t.Errorf("/pools has %+v, while %d sessions are held", pools.SQL, held)
	}
	metrics := s.Page("/metrics")
	for _, want := range []string{
		fmt.Sprintf("ringside_sql_sessions_kept{shard=\"s1\"} %d\n", held),
		fmt.Sprintf("ringside_sql_errors_total{code=\"53300\"} %d\n", pools.SQL.Shed),
	} {
		if !strings.Contains(metrics, want) {
			t.Errorf("/metrics lacks %s", want)
		}
	}
	if status := s.Run("status").Stdout; !strings.Contains(status, "refused for want of sessions") {
		t.Errorf("status says %s", status)
	}
}
