package uninstall

import (
	"testing"
)

// What a sidecar with the SQL endpoint has added goes too, also from a schema that stays.
func TestWhatTheEndpointHasAdded(t *testing.T) {
	db := owned(t, users+";"+events+`; create schema ringside; comment on schema ringside is 'made by the operator'`)
	f := configure(t, "", db.DSN, db.DSN)
	before := f.dump(db.SuperuserDSN)
	f.install()
	f.exec(db.DSN, `select ringside.guard_table('events', 'tenant'), ringside.attach('users', 'id')`,
		`select ringside.defer_guard(tbl) from ringside.undeferred()`,
		`select ringside.report_table(t, '0123456789abcdef', '{id}') from unnest('{users,events,logs}'::regclass[]) t`,
		`create index owner_away on ringside.owner (vnode) where state <> 'owned'`,
		`grant usage on schema ringside to `+db.Other)
	f.uninstall()
	f.wantDump(db.SuperuserDSN, before)
}
