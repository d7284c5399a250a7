package pgcatalog

import (
	"cmp"
	"encoding/json"
	"fmt"
)

// Role is the role of the session that has read the definitions.
type Role struct {
	Quoted string
	Path   []string // its search path
	// MayMute says that it may set session_replication_role, which keeps triggers and foreign keys from firing.
	MayMute bool
}

// Access is what the Role may do with a table.
type Access struct {
	Owns           bool   // it has the rights of the owner
	Owner          string // quoted
	SuperuserOwner bool
	Secured        bool     // row security applies to it
	Lacks          []string // of select, insert, update and delete
	UsesSchema     bool
	CreatesBeside  bool     // it may create in the table's schema
	Unreadable     []uint32 // of the table's sequences
}

// Guard is how far a table is set up as a sharded one. The view ringside.sharded_table has the details.
type Guard struct {
	Column   string // the present name of the shard key; empty if it is gone, or there is no guard
	Stored   bool   // the vnode is the column ringside_vnode, and not only in an index
	Complete bool   // every change of a row is checked and noted
	Indexed  bool
	// StoredFrom is the column that ringside_vnode is the vnode of; empty if it is missing, or something else.
	StoredFrom string
}

// AccessSQL describes the session's role for DecodeAccess. It needs the role's own search path, so it qualifies names.
const AccessSQL = `select pg_catalog.json_build_object('quoted', pg_catalog.quote_ident(current_user),
	'path', pg_catalog.current_schemas(false), 'tables', (
	select pg_catalog.json_object_agg(c.oid, pg_catalog.json_build_object(
		'owns', pg_catalog.pg_has_role(c.relowner, 'usage'), 'owner', pg_catalog.quote_ident(o.rolname),
		'superuserOwner', o.rolsuper, 'secured', pg_catalog.row_security_active(c.oid),
		'lacks', array(select p from pg_catalog.unnest('{select,insert,update,delete}'::pg_catalog.text[]) p
			where not pg_catalog.has_table_privilege(c.oid, p)),
		'usesSchema', pg_catalog.has_schema_privilege(n.oid, 'usage'),
		'createsBeside', pg_catalog.has_schema_privilege(n.oid, 'create')))
	from pg_catalog.pg_class c join pg_catalog.pg_namespace n on n.oid = c.relnamespace
	join pg_catalog.pg_roles o on o.oid = c.relowner where ` + applicationSQL + `),
	'unreadable', (select pg_catalog.json_object_agg(q.seqrelid, true) from pg_catalog.pg_sequence q
		where not pg_catalog.has_table_privilege(q.seqrelid, 'select')))`

// DecodeAccess sets Role, but for MayMute, and the Access of each table, from the value of AccessSQL.
func (d *Definitions) DecodeAccess(value []byte) error {
	var answer struct {
		Role
		Tables     map[uint32]Access
		Unreadable map[uint32]bool
	}
	if err := json.Unmarshal(value, &answer); err != nil {
		return fmt.Errorf("the rights on the tables: %w", err)
	}
	d.Role = &answer.Role
	for _, t := range d.Tables {
		t.Access = new(answer.Tables[t.OID])
		for _, s := range t.Sequences {
			if answer.Unreadable[s.OID] {
				t.Access.Unreadable = append(t.Access.Unreadable, s.OID)
			}
		}
	}
	return nil
}

// HasGuardsSQL tells whether the role can run GuardsSQL.
const HasGuardsSQL = `select exists (select from pg_class c join pg_namespace n on n.oid = c.relnamespace
	where (n.nspname, c.relname) = ('ringside', 'sharded_table') and has_schema_privilege(n.oid, 'usage'))`

// GuardsSQL describes for DecodeGuards the guards of the tables whose OIDs are $1. It needs the schema ringside, and
// waits for a migration that has locked one of them.
const GuardsSQL = `select coalesce(json_object_agg(t.oid, json_build_object('column', s.shard_by, 'stored', s.stored,
	'complete', s.guarded, 'indexed', s.indexed,
	'storedFrom', case when s.stored is not false then ringside.stored_from(t.oid) end)), '{}')
from unnest($1::oid[]) t (oid)
left join lateral (select * from ringside.sharded_table s where s.tbl = t.oid offset 0) s on true`

// StoredVnode is the generated column by which ringside.attach shards a table.
const StoredVnode = "ringside_vnode"

// DecodeGuards sets the Guard of each table that the value of GuardsSQL describes.
func (d *Definitions) DecodeGuards(value []byte) error {
	var guards map[uint32]*Guard
	if err := json.Unmarshal(value, &guards); err != nil {
		return fmt.Errorf("the guards of the tables: %w", err)
	}
	for _, t := range d.Tables {
		t.Guard = cmp.Or(guards[t.OID], t.Guard)
	}
	return nil
}
