package check

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"ringside/internal/pgcatalog"
)

// RolesDiffer is the kind of the findings of RoleDifferences. They have no Table, and their Object is the role.
const RolesDiffer Kind = "roles"

// DefaultsDiffer is the kind of a finding that a shard's sessions cannot be given the home shard's defaults.
const DefaultsDiffer Kind = "defaults"

// RoleDifferences returns how the roles on another shard differ from those on the home shard, with the SQL by which a
// superuser makes them equal. Run it in the order of the findings. It compares the users of the SQL port, the roles
// that they are members of, and the roles that the databases' objects name.
//
// A finding is Wrong if a client of the SQL port could see other rows than on one server. It is Conditional if only
// statements may fail, or if the role is not one that such a client acts as.
func RoleDifferences(home, other pgcatalog.ServerRoles, users []string) []Finding {
	c := roleComparison{home: newRoleSet(home), other: newRoleSet(other)}
	c.acting = c.home.reach(users, pgcatalog.Membership.Confers)
	compared := c.home.reach(users, func(pgcatalog.Membership) bool { return true })
	maps.Copy(compared, c.home.reach(c.namedOnBoth(), pgcatalog.Membership.Confers))
	var roles []pgcatalog.ServerRole
	for _, r := range home.Roles {
		_, exists := c.other.byName[r.Name]
		isMissingUser := !exists && slices.Contains(users, r.Name) // Requirements reports that
		if compared[r.Name] && !isPredefined(r.Name) && !isMissingUser {
			roles = append(roles, r)
		}
	}
	for _, r := range roles {
		c.compareAttributes(r)
	}
	for _, r := range roles { // all of them exist by now
		c.compareMemberships(r)
	}
	return c.found
}

// roleSet is the roles of one shard.
type roleSet struct {
	pgcatalog.ServerRoles
	byName map[string]pgcatalog.ServerRole
}

func newRoleSet(all pgcatalog.ServerRoles) roleSet {
	s := roleSet{all, map[string]pgcatalog.ServerRole{}}
	for _, r := range all.Roles {
		s.byName[r.Name] = r
	}
	return s
}

func (s roleSet) hasOptions() bool { return s.Version >= pgcatalog.MembershipOptionsFrom }

// reach returns some roles, and all that a chain of the followed memberships leads to from them.
func (s roleSet) reach(from []string, follow func(pgcatalog.Membership) bool) map[string]bool {
	reached := map[string]bool{}
	for queue := slices.Clone(from); len(queue) > 0; queue = queue[1:] {
		if reached[queue[0]] {
			continue
		}
		reached[queue[0]] = true
		for _, m := range s.byName[queue[0]].Memberships() {
			if follow(m) && !isOfService(m.Role) {
				queue = append(queue, m.Role)
			}
		}
	}
	return reached
}

func isPredefined(role string) bool { return strings.HasPrefix(role, "pg_") }

// isOfService reports whether a role is one by which a managed service gives rights. Shards may be on different
// services.
func isOfService(role string) bool {
	prefixes := []string{"rds_", "rdsadmin", "cloudsql", "alloydb", "azure_", "neon_", "supabase_"}
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(role, prefix) })
}

// reachesData reports whether a membership in the role can change which rows a statement sees or may write.
func reachesData(role string) bool {
	return !isPredefined(role) || strings.HasSuffix(role, "_all_data") || strings.Contains(role, "_server_")
}

// roleComparison collects the findings of RoleDifferences.
type roleComparison struct {
	home, other roleSet
	acting      map[string]bool // the roles whose rights a client of the SQL port has, or can assume
	found       []Finding
}

// namedOnBoth returns the roles that both servers have, and that an object of either database names. It leaves out
// the sidecars' own roles, which may be a superuser on one server only.
func (c *roleComparison) namedOnBoth() (names []string) {
	for _, r := range c.home.Roles {
		twin, exists := c.other.byName[r.Name]
		isOwn := r.Name == c.home.Self || r.Name == c.other.Self
		if exists && (r.Named || twin.Named) && !isOwn && !isOfService(r.Name) {
			names = append(names, r.Name)
		}
	}
	return names
}

// add records a difference of a role. The caller may add to the result until the next call.
func (c *roleComparison) add(role string, decidesRows bool, format string, args ...any) *Finding {
	f := Finding{Kind: RolesDiffer, Level: Conditional, Object: pgcatalog.Identifier(role)}
	if decidesRows && c.acting[role] {
		f.Level = Wrong
	}
	f.Message = "role " + f.Object + " " + fmt.Sprintf(format, args...)
	c.found = append(c.found, f)
	return &c.found[len(c.found)-1]
}

func (c *roleComparison) compareAttributes(r pgcatalog.ServerRole) {
	twin, exists := c.other.byName[r.Name]
	if !exists {
		c.add(r.Name, false, "is missing").sql("%s", r.CreateSQL())
		return
	}
	for _, attribute := range pgcatalog.RoleAttributes() {
		if r.Has(attribute) == twin.Has(attribute) {
			continue
		}
		// Where memberships have options, the attribute INHERIT is only the default of later grants.
		decidesRows := attribute == "superuser" || attribute == "bypassrls" ||
			attribute == "inherit" && !c.other.hasOptions() && len(twin.Grants) > 0
		verb, option := "lacks", attribute
		if twin.Has(attribute) {
			verb, option = "has", "no"+attribute
		}
		f := c.add(r.Name, decidesRows, "%s %s", verb, strings.ToUpper(attribute))
		f.sql("alter role %s %s", f.Object, option)
	}
}

func (c *roleComparison) compareMemberships(r pgcatalog.ServerRole) {
	twin := c.other.byName[r.Name]
	granted := map[string]bool{}
	for _, g := range slices.Concat(r.Grants, twin.Grants) {
		granted[g.Role] = true
	}
	for _, name := range slices.Sorted(maps.Keys(granted)) {
		if !isOfService(name) {
			c.compareMembership(r, r.MembershipOf(name), twin.MembershipOf(name))
		}
	}
}

// compareMembership takes one membership of r as the home shard wants it, and as the other shard has it.
func (c *roleComparison) compareMembership(r pgcatalog.ServerRole, want, has pgcatalog.Membership) {
	role := pgcatalog.Identifier(want.Role)
	// From version 16 on, the creator of a role gets ADMIN on it. Before, CREATEROLE has stood for that.
	comparesAdmin := c.acting[r.Name] && c.home.hasOptions() == c.other.hasOptions()
	if !comparesAdmin && !want.Confers() && !has.Confers() {
		return
	}
	_, atHome := c.home.byName[want.Role]
	_, atOther := c.other.byName[want.Role]
	if isPredefined(want.Role) && !atOther {
		c.add(r.Name, false, "is no member of %s, which that version of PostgreSQL lacks", role).cure(upgradeServer)
		return
	}
	if !c.other.hasOptions() {
		possible := want.WithoutOptions(r)
		if possible.Inherit != want.Inherit || possible.Set != want.Set {
			c.add(r.Name, want.Inherit && reachesData(want.Role), "cannot be a member of %s %s before PostgreSQL 16",
				role, describeMembership(want)).cure(upgradeServer)
		}
		want = possible
		has.Inherit = has.Set && r.Has("inherit") // as it will be once the attributes are equal
	}
	sameRights := want.Inherit == has.Inherit && want.Set == has.Set
	if sameRights && (want.Admin == has.Admin || !comparesAdmin) {
		return
	}
	var f *Finding
	switch decidesRows := !sameRights && reachesData(want.Role); {
	case !has.Confers() && !has.Admin:
		f = c.add(r.Name, decidesRows, "is no member of %s", role)
	case !atHome || !want.Confers() && !want.Admin:
		f = c.add(r.Name, decidesRows, "is a member of %s", role)
	default:
		f = c.add(r.Name, decidesRows, "is a member of %s %s, not %s",
			role, describeMembership(has), describeMembership(want))
	}
	c.revokeExcess(f, c.other.byName[r.Name], want)
	if want.Inherit && !has.Inherit || want.Set && !has.Set || want.Admin && !has.Admin {
		f.sql("%s", want.GrantSQL(r.Name, c.other.hasOptions()))
	}
}

const upgradeServer = "upgrade PostgreSQL there, or change that membership on the home shard"

func describeMembership(m pgcatalog.Membership) string {
	return fmt.Sprintf("with (inherit %t, set %t, admin %t)", m.Inherit, m.Set, m.Admin)
}

// revokeExcess adds to f the statements that take from a role of the other shard what it has beyond a membership. From
// version 16 on, a REVOKE reaches only the grant of the grantor that it names.
func (c *roleComparison) revokeExcess(f *Finding, member pgcatalog.ServerRole, want pgcatalog.Membership) {
	for _, g := range member.Grants {
		if g.Role != want.Role {
			continue
		}
		grant := pgcatalog.Identifier(g.Role) + " from " + pgcatalog.Identifier(member.Name)
		if c.other.hasOptions() {
			grant += " granted by " + pgcatalog.Identifier(g.Grantor)
		}
		if !want.Confers() && !want.Admin {
			f.sql("revoke %s cascade", grant)
			continue
		}
		if g.Inherit && !want.Inherit && c.other.hasOptions() {
			f.sql("revoke inherit option for %s", grant)
		}
		if g.Set && !want.Set {
			f.sql("revoke set option for %s", grant)
		}
		if g.Admin && !want.Admin {
			f.sql("revoke admin option for %s cascade", grant)
		}
	}
}
