package sql

import (
	"fmt"
	"testing"
)

// Guards P10: a change of defaults through the port counts for every client that logs in after its reply, on every
// sidecar and every shard.
func TestNewDefaultsCountFromTheReply(t *testing.T) {
	t.Parallel()
	c := start(t, plan{sidecars: 2, shards: 2, config: "verify_rate: 0"}.withSettingsOfInit())
	migrator := connect(t, c.endpoint())
	ids := []int64{c.keysOn(0, 1, 1)[0], c.keysOn(1, 1, 1)[0]}
	migrator.exec("insert into users values ($1), ($2)", ids[0], ids[1])
	wantZone := func(cause, zone string) {
		for _, s := range c.Sidecars {
			fresh := connect(t, dsn(s.Postgres, "app", "app"))
			if reported := fresh.PgConn().ParameterStatus("TimeZone"); reported != zone {
				t.Errorf("after %s: %s reports %s, want %s", cause, s.Name, reported, zone)
			}
			for shard, id := range ids {
				got := fresh.exec(fmt.Sprint("select current_setting('TimeZone') from users where id = ", id))
				if got != zone {
					t.Errorf("after %s: %s has %s on s%d, want %s", cause, s.Name, got, shard+1, zone)
				}
			}
			fresh.close()
		}
	}
	wantZone("the start", migrator.exec("show timezone"))
	for _, step := range []struct{ change, zone string }{
		{"alter /* database */ database app set timezone = 'Asia/Tokyo'", "Asia/Tokyo"},
		{"begin; alter database app set timezone = 'Asia/Seoul'; rollback", "Asia/Tokyo"},
		{"alter role app set timezone = 'Europe/Oslo'", "Europe/Oslo"},
		{`begin; alter role app in database "app" set timezone = 'America/Lima'; commit`, "America/Lima"},
		{"alter role app in database app reset all", "Europe/Oslo"},
		{"alter user app reset timezone", "Asia/Tokyo"},
		{`do $$ begin execute format('alter database %I set timezone = %L', current_database(), 'Africa/Lagos'); end $$`,
			"Africa/Lagos"},
	} {
		migrator.exec(step.change)
		wantZone(step.change, step.zone)
	}
}
