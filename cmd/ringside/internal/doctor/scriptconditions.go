package doctor

import (
	"strings"

	"ringside/internal/pgcatalog"
)

// The conditions in SQL by which the script looks at the server that it runs on. None fails for a missing object.

// hasTables says that the database is not empty.
const hasTables = "exists (select from pg_tables where schemaname !~ '^(pg_|information_schema$)')"

// grantedToUser says that the role r of roleWhere was granted to psql's own, with more than the right to administer it.
const grantedToUser = `exists (select from pg_auth_members m
        where m.roleid = r.oid and pg_get_userbyid(m.member) = current_user
            and ` + pgcatalog.MaySetSQL + `)`

// roleWhere is the SQL condition that a role exists, and that its row r of pg_roles meets all conditions.
func roleWhere(name string, conditions ...string) string {
	return "exists (select from pg_roles r where " +
		strings.Join(append([]string{"r.rolname = " + literal(name)}, conditions...), " and ") + ")"
}

// databaseWhere is the same for the row d of pg_database.
func databaseWhere(name string, conditions ...string) string {
	return "exists (select from pg_database d where " +
		strings.Join(append([]string{"d.datname = " + literal(name)}, conditions...), " and ") + ")"
}

// isMember is the SQL condition that both roles exist, and that the first is a member of the second.
func isMember(role, of string) string {
	return roleWhere(role, "pg_has_role(r.oid, (select oid from pg_roles where rolname = "+literal(of)+"), 'member')")
}

// hasMembership is the SQL condition that a role's own grants give it each option of a membership.
func hasMembership(member string, m pgcatalog.Membership) string {
	options := []string{"count(*) > 0"}
	if m.Inherit {
		options = append(options, "bool_or"+pgcatalog.MayInheritSQL)
	}
	if m.Set {
		options = append(options, "bool_or"+pgcatalog.MaySetSQL)
	}
	if m.Admin {
		options = append(options, "bool_or(m.admin_option)")
	}
	return "(select " + strings.Join(options, "\n        and ") + "\n    from pg_auth_members m" +
		" where pg_get_userbyid(m.member) = " + literal(member) + " and pg_get_userbyid(m.roleid) = " + literal(m.Role) + ")"
}

// hasRoleSetting is the SQL condition that a role has its own default of a setting in a database.
func hasRoleSetting(role, database, setting string) string {
	return databaseWhere(database, "exists (select from pg_db_role_setting s, unnest(s.setconfig) c\n"+
		"    where s.setdatabase = d.oid and pg_get_userbyid(s.setrole) = "+literal(role)+
		" and split_part(c, '=', 1) = "+literal(setting)+")")
}

func hasExtension(name string) string {
	return "exists (select from pg_extension where extname = " + literal(name) + ")"
}

func hasSchema(name string) string {
	return "exists (select from pg_namespace where nspname = " + literal(name) + ")"
}
