package doctor

import (
	"slices"
	"strings"

	"ringside/internal/each"
	"ringside/internal/pgcatalog"
)

func (s *script) roles() {
	s.section("The roles that the schema names, as they are on the home shard.")
	logins := each.Distinct(append([]string{s.at.role}, s.users...))
	roles := slices.Clone(s.Roles)
	for _, name := range logins {
		i := slices.IndexFunc(roles, func(r pgcatalog.ServerRole) bool { return r.Name == name })
		if i < 0 {
			i = len(roles)
			roles = append(roles, pgcatalog.ServerRole{Name: name, Attributes: []string{"inherit"}})
		}
		if name == s.at.role && name != s.Role { // ringside's own tables will belong to the home shard's role
			owner := pgcatalog.Membership{Role: s.Role, Inherit: true, Set: true}
			roles[i].Grants = append(slices.Clip(roles[i].Grants), pgcatalog.RoleGrant{Membership: owner})
		}
	}
	for _, r := range roles {
		s.when("not "+roleWhere(r.Name), func() { s.createRole(r) })
	}
	for _, r := range roles {
		for _, m := range r.Memberships() {
			s.membership(r, m)
		}
	}
	s.section("A new role gets its password from the variable, or else psql asks: give the one that the sidecars have.")
	for _, name := range logins {
		s.when("not "+roleWhere(name, "r.rolcanlogin"), func() { s.allowLogin(name) })
	}
}

// createRole leaves out the custom settings, which may hold secrets. doctor names those that a shard lacks.
func (s *script) createRole(r pgcatalog.ServerRole) {
	s.attempt(r.CreateSQL() + ";")
	for _, setting := range r.Settings {
		if !setting.InDatabase && !setting.IsCustom() {
			s.attempt(setting.SetSQL(r.Name, "") + ";")
		}
	}
}

// membership grants a role with the options that it has on the home shard. A server that is too old for those gets the
// plain grant only if that gives no more rights. doctor names what such a shard lacks.
func (s *script) membership(member pgcatalog.ServerRole, m pgcatalog.Membership) {
	grant := func(m pgcatalog.Membership, hasOptions bool) {
		done := hasMembership(member.Name, m)
		if strings.HasPrefix(m.Role, "pg_") { // an older version may lack a predefined role
			done = "(" + done + " or not " + roleWhere(m.Role) + ")"
		}
		if m.Confers() || m.Admin {
			s.ensure(done, m.GrantSQL(member.Name, hasOptions)+";")
		}
	}
	s.branch("options", func() { grant(m, true) }, func() { grant(m.WithoutOptions(member), false) })
}

// databaseSettings gives the roles the defaults that they have only in the home shard's database.
func (s *script) databaseSettings() {
	for _, r := range s.Roles {
		for _, setting := range r.Settings {
			if setting.InDatabase && !setting.IsCustom() {
				s.ensure(hasRoleSetting(r.Name, s.at.database, setting.Name), setting.SetSQL(r.Name, s.at.database)+";")
			}
		}
	}
}

// allowLogin sets the password before LOGIN, so that a script which has ended between them asks again.
func (s *script) allowLogin(role string) {
	login := "alter role " + quote(role) + " login;"
	if role == s.at.role && !s.at.hasPassword {
		s.attempt(login)
		return
	}
	s.try("alter role " + quote(role) + " nologin;") // changes nothing, and shows whether psql may alter the role
	s.branch("ERROR", func() {
		s.leave(`\password ` + quote(role))
		s.leave(login)
	}, func() {
		s.password(role)
		s.attempt(login)
	})
}

// password has psql set a role's password. Without a terminal, \password would take the script's next two lines for the
// password and its repetition. They differ, so the script ends there.
func (s *script) password(role string) {
	s.line("\\set given `test -n \"$%s\" && echo on || echo off`", variable("password", role))
	s.branch("given", func() {
		s.line("\\set password `printenv %s`", variable("password", role))
		s.try("alter role " + quote(role) + " password :'password';")
		s.branch("ERROR", func() { s.leave(`\password ` + quote(role)) }, nil)
	}, func() {
		s.line(`\password %s`, quote(role))
	})
}

// rights gives the sidecars' role what it needs beyond its database.
func (s *script) rights() {
	role := quote(s.at.role)
	s.section("To see writes that bypass ringside.")
	s.when(":'modern' and not "+roleWhere(s.at.role, "(r.rolreplication or r.rolsuper)"), func() {
		s.either(":'service' = "+literal(amazon), func() {
			s.ensure(isMember(s.at.role, amazonReplication), "grant "+amazonReplication+" to "+role+";")
		}, func() {
			s.attempt("alter role " + role + " replication;")
		})
	})
	if !s.sharding {
		return
	}
	s.section("To move rows that have foreign keys or triggers.")
	s.branch("modern", func() {
		s.remark = "only to move rows that have foreign keys or triggers"
		s.ensure(roleWhere(s.at.role, "has_parameter_privilege(r.oid, 'session_replication_role', 'set')"),
			"grant set on parameter session_replication_role to "+role+";")
		s.remark = ""
	}, nil)
}
