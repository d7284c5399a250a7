package pgcatalog

import (
	"encoding/json"
	"fmt"
)

// Rules has what decides who sees a table's rows, and which rows it takes. A key is a kind in the plural, such as
// "policies". Its value is a text without OIDs, which is equal on two servers if their rules of that kind are.
type Rules map[string]string

// RulesSettingsSQL makes all servers print the constants in RulesSQL alike.
const RulesSettingsSQL = `set local timezone = 'UTC'; set local datestyle = 'ISO'; set local intervalstyle = 'postgres';
	set local extra_float_digits = 3; set local standard_conforming_strings = on`

// RulesSQL describes for DecodeRules the tables whose OIDs are $1. It waits for a migration that has locked one of them.
// The search path must be that of DefinitionsSQL.
//
// It leaves out the names of policies, constraints and indexes, and what ringside has added. It also leaves out the
// privileges of superusers and of the session's role, which may have another name on each server. Whether a trigger
// is enabled counts only for a sharded table, since ringside disables those of a reference table's copies.
const RulesSQL = `select coalesce(json_object_agg(c.oid, json_build_object(
	'row security settings', concat(c.relrowsecurity, c.relforcerowsecurity),
	'policies', array(select concat_ws(' ', p.polcmd, p.polpermissive,
			array(select r::regrole::text from unnest(p.polroles) r order by r::regrole::text collate "C"),
			'using', pg_get_expr(p.polqual, c.oid), 'check', pg_get_expr(p.polwithcheck, c.oid)) collate "C"
		from pg_policy p where p.polrelid = c.oid order by 1)::text,
	'privileges', array(select distinct concat_ws(' ', x.grantee::regrole, x.privilege_type, l.name) collate "C"
		from (select '', coalesce(c.relacl, acldefault('r', c.relowner))
			union all select a.attname, a.attacl from pg_attribute a where a.attrelid = c.oid and not a.attisdropped
		) l (name, acl), aclexplode(l.acl) x
		where x.privilege_type in ('SELECT', 'INSERT', 'UPDATE', 'DELETE')
			and not exists (select from pg_roles r where r.oid = x.grantee and (r.rolsuper or r.rolname = current_user))
		order by 1)::text,
	'check constraints', array(select pg_get_expr(k.conbin, c.oid) collate "C" from pg_constraint k
		where k.conrelid = c.oid and k.contype = 'c' order by 1)::text,
	'exclusion constraints', array(select pg_get_constraintdef(k.oid) collate "C" from pg_constraint k
		where k.conrelid = c.oid and k.contype = 'x' order by 1)::text,
	'unique indexes', array(select distinct substring(pg_get_indexdef(x.indexrelid) from ' USING .*') collate "C"
		from pg_index x where x.indrelid = c.oid and x.indisunique and x.indisvalid and not x.indisprimary order by 1)::text,
	'triggers', array(select concat_ws(' ', pg_get_triggerdef(g.oid), (select nullif(g.tgenabled, 'O')
			from pg_trigger guard where guard.tgrelid = c.oid and guard.tgname = 'ringside_guard')) collate "C"
		from pg_trigger g join pg_proc f on f.oid = g.tgfoid join pg_namespace n on n.oid = f.pronamespace
		where g.tgrelid = c.oid and not g.tgisinternal and n.nspname <> 'ringside' order by 1)::text,
	'defaults', array(select concat_ws(' ', a.attname, pg_get_expr(d.adbin, c.oid)) collate "C"
		from pg_attrdef d join pg_attribute a on (a.attrelid, a.attnum) = (d.adrelid, d.adnum)
		where d.adrelid = c.oid and a.attname <> '` + StoredVnode + `' order by 1)::text,
	'collations', array(select concat_ws(' ', a.attname, a.attcollation::regcollation) collate "C"
		from pg_attribute a join pg_type y on y.oid = a.atttypid
		where a.attrelid = c.oid and a.attnum > 0 and a.attcollation <> y.typcollation order by 1)::text)), '{}')
from pg_class c where c.oid = any ($1::oid[])`

// DecodeRules sets the Rules of each table that the value of RulesSQL describes.
func (d *Definitions) DecodeRules(value []byte) error {
	var rules map[uint32]Rules
	if err := json.Unmarshal(value, &rules); err != nil {
		return fmt.Errorf("the rules of the tables: %w", err)
	}
	for _, t := range d.Tables {
		t.Rules = rules[t.OID]
	}
	return nil
}
