package check

import (
	"fmt"
	"strings"
	"testing"

	"ringside/internal/pgcatalog"
)

// rolesOf returns a server on which the user clerk has these grants. The roles support and guest have none.
func rolesOf(major int, grants ...pgcatalog.Membership) pgcatalog.ServerRoles {
	plain := func(name string) pgcatalog.ServerRole {
		return pgcatalog.ServerRole{Name: name, Attributes: []string{"inherit"}}
	}
	clerk := plain("clerk")
	for _, m := range grants {
		clerk.Grants = append(clerk.Grants, pgcatalog.RoleGrant{Membership: m, Grantor: "admin"})
	}
	roles := []pgcatalog.ServerRole{clerk, plain("guest"), plain("pg_monitor"), plain("support")}
	if major >= 17 {
		roles = append(roles, plain("pg_maintain"))
	}
	return pgcatalog.ServerRoles{Version: major * 10000, Database: "app", Self: "ringside", Roles: roles}
}

// Guards what one version of PostgreSQL cannot show: shards of different versions, and of different services.
func TestRoleDifferencesBetweenUnlikeServers(t *testing.T) {
	full := func(role string) pgcatalog.Membership {
		return pgcatalog.Membership{Role: role, Inherit: true, Set: true}
	}
	setOnly := pgcatalog.Membership{Role: "support", Set: true}
	inheritOnly := pgcatalog.Membership{Role: "support", Inherit: true}
	created := pgcatalog.Membership{Role: "guest", Admin: true}
	for name, c := range map[string]struct {
		home, other pgcatalog.ServerRoles
		want        string // the level and the SQL of each finding
	}{
		"an upgrade changes nothing":                       {rolesOf(15, full("support")), rolesOf(18, full("support")), ""},
		"only a newer home shard gives ADMIN to a creator": {rolesOf(18, created), rolesOf(15), ""},
		"only a newer shard does":                          {rolesOf(15), rolesOf(18, created), ""},
		"the role of a service":                            {rolesOf(18), rolesOf(18, full("rds_replication")), ""},
		"a role that reads no rows": {
			rolesOf(15), rolesOf(15, full("pg_monitor")), `conditional revoke "pg_monitor" from "clerk" cascade;`,
		},
		"a predefined role that the older version lacks": {rolesOf(18, full("pg_maintain")), rolesOf(15), "conditional"},
		"a plain grant that gives more": {
			rolesOf(18, setOnly), rolesOf(15, full("support")), `conditional wrong revoke "support" from "clerk" cascade;`,
		},
		"that grant, revoked":            {rolesOf(18, setOnly), rolesOf(15), "conditional"},
		"inheritance that cannot be had": {rolesOf(18, inheritOnly), rolesOf(15), "wrong"},
		"a newer shard gives less": {
			rolesOf(15, full("support")), rolesOf(18, setOnly), `wrong grant "support" to "clerk" with inherit true, set true;`,
		},
	} {
		var got []string
		for _, f := range RoleDifferences(c.home, c.other, []string{"clerk"}) {
			got = append(got, strings.TrimSpace(fmt.Sprint(f.Level, " ", f.SQL)))
		}
		if got := strings.Join(got, " "); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
