package pgcatalog

import (
	"fmt"
	"slices"
	"strings"
)

// MembershipOptionsFrom is the first server_version_num whose memberships have the options INHERIT and SET.
const MembershipOptionsFrom = 160000

// ServerRoles are all roles of a server, as one of its databases sees them. Names are unquoted.
type ServerRoles struct {
	Version  int // server_version_num
	Database string
	Self     string // the role of the session
	Roles    []ServerRole
}

// ServerRole has what decides the rights of a role, apart from its privileges on objects.
type ServerRole struct {
	Name string
	// Attributes are those of RoleAttributes that the role has.
	Attributes []string
	// Grants has a granted role once for each grantor, ordered by that role.
	Grants   []RoleGrant
	Settings []RoleSetting
	// Named says that an object of the database names the role, which is not the one that initdb has made.
	Named bool
}

// RoleAttributes are the options of CREATE ROLE that give rights to a client. The prefix "no" negates each.
func RoleAttributes() []string {
	return []string{"superuser", "bypassrls", "createrole", "createdb", "inherit"}
}

// Membership is what one role may do with another. Before MembershipOptionsFrom, each membership has Set, and has
// Inherit if its member has that attribute.
type Membership struct {
	Role                string // the granted one
	Inherit, Set, Admin bool
}

// RoleGrant is a row of pg_auth_members.
type RoleGrant struct {
	Membership
	Grantor string
}

// RoleSetting is a default that a role's sessions start with.
type RoleSetting struct {
	Name, Value string
	InDatabase  bool // it applies only in this database, and there overrides the role's other default
}

// Has reports whether the role has one of RoleAttributes.
func (r ServerRole) Has(attribute string) bool { return slices.Contains(r.Attributes, attribute) }

// MembershipOf returns the sum of the grants of another role. It has no option if there are none.
func (r ServerRole) MembershipOf(role string) Membership {
	sum := Membership{Role: role}
	for _, g := range r.Grants {
		if g.Role == role {
			sum.Inherit = sum.Inherit || g.Inherit
			sum.Set = sum.Set || g.Set
			sum.Admin = sum.Admin || g.Admin
		}
	}
	return sum
}

// Memberships returns MembershipOf for each granted role.
func (r ServerRole) Memberships() (all []Membership) {
	for _, g := range r.Grants {
		all = append(all, r.MembershipOf(g.Role))
	}
	return slices.Compact(all)
}

// CreateSQL returns the statement that creates the role with its attributes.
func (r ServerRole) CreateSQL() string {
	sql := "create role " + Identifier(r.Name)
	for _, attribute := range r.Attributes {
		if attribute != "inherit" {
			sql += " " + attribute
		}
	}
	if !r.Has("inherit") {
		sql += " noinherit"
	}
	return sql
}

// Confers reports whether the member can act with the rights of the granted role.
func (m Membership) Confers() bool { return m.Inherit || m.Set }

// WithoutOptions returns the closest membership that a server before MembershipOptionsFrom can give the member,
// without giving it more rights. That may be none.
func (m Membership) WithoutOptions(member ServerRole) Membership {
	inherits := member.Has("inherit")
	if !m.Set || inherits && !m.Inherit {
		return Membership{Role: m.Role}
	}
	m.Inherit = inherits
	return m
}

// GrantSQL returns the statement that gives a member the membership, for a server that has the options or not.
func (m Membership) GrantSQL(member string, hasOptions bool) string {
	sql := fmt.Sprintf("grant %s to %s", Identifier(m.Role), Identifier(member))
	switch {
	case hasOptions && m.Admin:
		return fmt.Sprintf("%s with inherit %t, set %t, admin true", sql, m.Inherit, m.Set)
	case hasOptions:
		return fmt.Sprintf("%s with inherit %t, set %t", sql, m.Inherit, m.Set)
	case m.Admin:
		return sql + " with admin option"
	}
	return sql
}

// IsCustom reports whether the setting is not PostgreSQL's own. Its value may be a secret, and must not be shown.
func (s RoleSetting) IsCustom() bool { return strings.Contains(s.Name, ".") }

// SetSQL returns the statement that gives a role the setting. database counts only if InDatabase is set.
func (s RoleSetting) SetSQL(role, database string) string {
	set := s.alter(role, database) + " set " + Identifier(s.Name)
	isList := s.Name == "search_path" || strings.HasSuffix(s.Name, "_tablespaces") ||
		strings.HasSuffix(s.Name, "_libraries")
	if !isList {
		return set + " = " + Literal(s.Value)
	}
	// SET would take a literal for one element of the list. FROM CURRENT takes the text as it is.
	return "do " + Literal(fmt.Sprintf("begin perform set_config(%s, %s, true); %s from current; end",
		Literal(s.Name), Literal(s.Value), set))
}

func (s RoleSetting) alter(role, database string) string {
	if s.InDatabase {
		return "alter role " + Identifier(role) + " in database " + Identifier(database)
	}
	return "alter role " + Identifier(role)
}

// Identifier quotes a name for SQL.
func Identifier(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }

// Literal quotes a text for SQL, whatever standard_conforming_strings is.
func Literal(text string) string {
	quoted := "'" + strings.ReplaceAll(text, "'", "''") + "'"
	if strings.Contains(text, `\`) {
		return "E" + strings.ReplaceAll(quoted, `\`, `\\`)
	}
	return quoted
}

const (
	// MaySetSQL says that the row m of pg_auth_members allows SET ROLE. Older servers lack the column, so it is read
	// by JSON.
	MaySetSQL = `(pg_catalog.to_jsonb(m) ->> 'set_option' is distinct from 'false')`
	// MayInheritSQL says the same of inheritance. On an older server the member must have that attribute too.
	MayInheritSQL = `(pg_catalog.to_jsonb(m) ->> 'inherit_option' is distinct from 'false')`

	// serverRoleSQL gives the row r of pg_roles as a ServerRole.
	serverRoleSQL = `json_build_object('name', r.rolname,
	'attributes', array_remove(array[case when r.rolsuper then 'superuser' end,
		case when r.rolbypassrls then 'bypassrls' end, case when r.rolcreaterole then 'createrole' end,
		case when r.rolcreatedb then 'createdb' end, case when r.rolinherit then 'inherit' end], null),
	'grants', (select json_agg(json_build_object('role', pg_get_userbyid(m.roleid), 'grantor', pg_get_userbyid(m.grantor),
			'inherit', coalesce((to_jsonb(m) ->> 'inherit_option')::bool, r.rolinherit), 'set', ` + MaySetSQL + `,
			'admin', m.admin_option) order by pg_get_userbyid(m.roleid), m.grantor)
		from pg_auth_members m where m.member = r.oid),
	'settings', (select json_agg(json_build_object('name', n, 'value', substr(c, length(n) + 2),
			'inDatabase', s.setdatabase <> 0) order by s.setdatabase, n)
		from pg_db_role_setting s, unnest(s.setconfig) c, split_part(c, '=', 1) n
		where s.setrole = r.oid and s.setdatabase in (0, (select oid from pg_database where datname = current_database()))),
	'named', r.oid in (select refobjid from pg_shdepend where refclassid = 'pg_authid'::regclass
		and dbid = (select oid from pg_database where datname = current_database())))`

	// ServerRolesSQL gives ServerRoles as JSON. Any role may run it.
	ServerRolesSQL = `select json_build_object('version', current_setting('server_version_num')::int,
	'database', current_database(), 'self', current_user,
	'roles', (select json_agg(` + serverRoleSQL + ` order by r.rolname) from pg_roles r))::text`
)
