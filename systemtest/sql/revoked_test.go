package sql

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"ringside/internal/rig"
)

// revokeLimit is several checks of a login, and well below the minute after which an idle session is closed anyway.
const revokeLimit = 20 * time.Second

// revokedSoon waits for a state that is due within revokeLimit of a change. The test goes on after a failure.
func revokedSoon(t *testing.T, changed time.Time, check func() error) {
	t.Helper()
	if err := rig.Poll(revokeLimit-time.Since(changed), check); err != nil {
		t.Error(err)
	}
}

func TestTheEndpointFollowsChangesOfRoles(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	cases := []struct {
		user, change, code string
		stays              bool // a client that has logged in goes on
	}{
		{"barred", "alter role barred nologin", "28000", false},
		{"dropped", "drop owned by dropped; drop role dropped", "28000", false},
		{"renamed", "alter role renamed rename to former", "28000", false},
		{"gone", "drop owned by gone; drop role gone", "28P01", false}, // SCRAM hides that a role is unknown
		{"revoked", "revoke members from revoked", "42501", false},
		{"limited", "alter role limited connection limit 0", "53300", false},
		{"rejected", "select pg_reload_conf()", "28000", false},
		{"expired", "alter role expired valid until '2001-01-01'", "28P01", false},
		{"rotated", "alter role rotated password 'another'", "28P01", true},
		{"crowded", "alter role crowded connection limit 1", "", true},
	}
	c := start(t, plan{
		defaultLimits: true, config: "invalidation: off",
		schema:    "create table tags (id bigint primary key, name text); insert into tags values (1, 'red')",
		keyspaces: []string{cachedKeyspace("tags", "{id:int}", "sharded: false")},
	})
	s, admin := c.First(), connect(t, c.direct(0, "postgres"))
	writeHBA := func(first string) {
		const rest = "host all gone,expired,rotated 127.0.0.1/32 scram-sha-256\nhost all all 127.0.0.1/32 trust\n"
		rig.Must(t, os.WriteFile(admin.exec("show hba_file"), []byte(first+rest), 0o600))
	}
	writeHBA("")
	admin.exec(`select pg_reload_conf(); create role members; revoke connect on database app from public;
		grant connect on database app to members; grant select on tags to public`)
	for _, of := range cases {
		admin.exec(fmt.Sprintf("create role %s login password '%s' in role members", of.user, password))
		c.Plan.SQL[0] += userEntry(of.user)
	}
	rig.Must(t, errors.Join(s.Stop(), s.Start(t.Context())))

	const read = "select name from tags where id = 1"
	clients := map[string]*client{}
	for _, of := range cases {
		a := connect(t, dsn(s.Postgres, of.user, "app"))
		rig.Eventually(t, func() error {
			route := a.exec("explain (route) " + read)
			return differ(route, fmt.Sprint(strings.Contains(route, "served from the cache")), "true")
		})
		clients[of.user] = a
	}
	early := connect(t, c.endpoint())
	writeHBA("host all rejected 127.0.0.1/32 reject\n")
	for _, of := range cases {
		admin.exec(of.change)
	}
	admin.exec(`alter role app set default_transaction_read_only = on; alter role app set timezone = 'Asia/Tokyo'`)
	changed := time.Now()
	for _, of := range cases {
		revokedSoon(t, changed, func() error {
			return differ("the login of "+of.user, sqlState(tryLogin(dsn(s.Postgres, of.user, "app"))), of.code)
		})
		t.Logf("%s after %v", of.user, time.Since(changed))
	}
	for _, of := range cases {
		if of.stays {
			clients[of.user].want("red", "select max(name) from tags")
			continue
		}
		revokedSoon(t, changed, func() error {
			_, err := clients[of.user].try(read)
			return differ("a cached read of "+of.user, sqlState(err), of.code)
		})
	}
	admin.exec("alter role barred login")
	clients["barred"].want("red", read)
	rig.Must(t, tryLogin(dsn(s.Postgres, "barred", "app")))

	newClientHas := func(setting, value string) {
		t.Helper()
		revokedSoon(t, time.Now(), func() error {
			a := connect(t, c.endpoint())
			defer a.close()
			return differ(setting, a.exec("select current_setting($1, true)", setting), value)
		})
	}
	newClientHas("transaction_read_only", "on")
	for _, a := range []*client{early, connect(t, c.endpoint())} { // each is told what its sessions have
		zone := a.exec("show timezone")
		rig.Must(t, differ("the reported time zone", a.PgConn().ParameterStatus("TimeZone"), zone))
	}
	admin.exec("alter database app set app.region = 'north'")
	newClientHas("app.region", "north")

	// SIGHUP renews sessions although the file is the same, and ends no transaction.
	session := early.exec("begin; select pg_backend_pid() from tags")
	rig.Must(t, s.Reload())
	revokedSoon(t, time.Now(), func() error {
		early.exec("commit")
		return differ("the session is the same",
			fmt.Sprint(early.exec("begin; select pg_backend_pid() from tags") == session), "false")
	})

	outside := connect(t, dsn(fmt.Sprintf("127.0.0.1:%d", c.shards[0].Port()), "postgres", "postgres"))
	outside.exec("alter database app allow_connections false")
	revokedSoon(t, time.Now(), func() error { return loginRefused(c.endpoint(), "55000", "s1") })
}
