package check

import (
	"slices"
	"strings"

	"ringside/internal/pgcatalog"
)

// muteCure tells how a role gets the right to set session_replication_role.
const muteCure = "as a superuser, grant set on parameter session_replication_role to the role of the dsn " +
	"(PostgreSQL 15 or newer), or use the administrator's role of a managed service"

const muteSQL = "grant set on parameter session_replication_role to %s"

// moverRights checks what the role needs to shard a table and to move its rows.
func (j *judge) moverRights(t *pgcatalog.Table, s Sharded) {
	role := j.db.Role
	if role == nil {
		return
	}
	guarded, indexed := t.HasGuard, t.HasGuard
	if g := t.Guard; g != nil {
		guarded, indexed = g.Complete, g.Indexed
	}
	// A move builds the index itself, unless the vnode is a column.
	builds := !indexed && (s.Planned || t.Guard != nil && !t.Guard.Stored)
	if builds || s.Planned && !guarded {
		j.ownership(t, "change its indexes and triggers")
	}
	tree := t.Tree()
	if i := slices.IndexFunc(tree, func(part *pgcatalog.Table) bool { return !part.Access.CreatesBeside }); i >= 0 &&
		builds {
		schema := tree[i].QuotedSchema
		j.add(NoCreate, Immovable, t, schema, "the role may not create an index for table %s", t.Quoted).
			cure("grant it create on schema %s", schema).sql("grant create on schema %s to %s", schema, role.Quoted)
	}
	j.rowSecurity(t)
	if lacksRights(t) {
		j.add(NoRights, Immovable, t, "", "the role of the dsn may not read, insert and delete in table %s", t.Quoted).
			cure("grant it those rights").sql("grant select, insert, delete on %s to %s", t.Quoted, role.Quoted)
	}
	if Muted(t) && !role.MayMute {
		j.add(CannotMute, Immovable, t, "", "table %s has triggers or foreign keys, which the mover must keep from "+
			"firing", t.Quoted).cure(muteCure).sql(muteSQL, role.Quoted)
	}
}

func lacksRights(t *pgcatalog.Table) bool {
	return slices.ContainsFunc(t.Access.Lacks, func(right string) bool { return right != "update" })
}

// MayMove reports whether the role may read, insert and delete all rows of a table. It needs the table's Access.
func MayMove(t *pgcatalog.Table) bool { return !lacksRights(t) && !t.Access.Secured }

// ownership notes that the role does not own t or one of its partitions, if so. work is what only an owner may do.
func (j *judge) ownership(t *pgcatalog.Table, work string) {
	others := NotOwnedIn(t)
	if len(others) == 0 {
		return
	}
	owner, role := others[0].Access.Owner, j.db.Role.Quoted
	statements := TakeOver(t, role)
	f := j.add(NotOwned, Immovable, t, "", "table %s belongs to role %s, and only its owner may %s",
		others[0].Quoted, owner, work).cure(`run "%s" as an administrator`, strings.Join(statements, "; "))
	for _, statement := range statements {
		f.sql("%s", statement)
	}
}

// NotOwnedIn returns those of t and its partitions that the role does not own. It needs their Access.
func NotOwnedIn(t *pgcatalog.Table) []*pgcatalog.Table {
	return slices.DeleteFunc(t.Tree(), func(part *pgcatalog.Table) bool { return part.Access.Owns })
}

// TakeOver returns the statements by which a role comes to own a table. They do not take the table from an ordinary
// owner, which would lose its rights, and do not make the role a member of a superuser.
func TakeOver(t *pgcatalog.Table, role string) (statements []string) {
	for _, part := range NotOwnedIn(t) {
		if part.Access.SuperuserOwner {
			statements = append(statements, "alter table "+part.Quoted+" owner to "+role)
		} else {
			statements = append(statements, "grant "+part.Access.Owner+" to "+role)
		}
	}
	return slices.Compact(statements)
}

func (j *judge) rowSecurity(t *pgcatalog.Table) {
	if t.Access.Secured {
		j.add(RowSecurity, Immovable, t, "", "row security hides rows of table %s from the role of the dsn", t.Quoted).
			cure("give the role bypassrls").sql("alter role %s bypassrls", j.db.Role.Quoted)
	}
}
