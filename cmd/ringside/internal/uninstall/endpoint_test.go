package uninstall

import (
	"testing"

	"ringside/internal/rig"
	"ringside/shard/origin"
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

// A copy of a reference table keeps its rows, and gets the application's triggers back as they were.
func TestReferenceTables(t *testing.T) {
	db := owned(t, users+`; create table copied (like users including all);
create function audit() returns trigger language plpgsql as 'begin return new; end';
create trigger audit before insert on copied for each row execute function audit();
alter table copied enable always trigger audit`)
	f := configure(t, "", db.DSN, db.DSN)
	before := f.dump(db.SuperuserDSN)
	f.install()
	f.exec(db.DSN, `select ringside.attach_reference('users', false), ringside.attach_reference('copied', true)`)
	f.uninstall()
	f.wantDump(db.SuperuserDSN, before)
}

// The decision of a prepared branch would go with the schema of its shard.
func TestAPreparedBranchIsRefused(t *testing.T) {
	dsn := rig.OwnPostgres(t, map[string]string{"max_prepared_transactions": "1"}).Database(t)
	f := configure(t, "", dsn, dsn)
	f.exec(dsn, users)
	f.install()
	name := origin.BranchName{Cluster: clusterID, ID: "00000000-0000-0000-0000-000000000000", Decider: "s2", Number: 1}
	f.exec(dsn, `begin; delete from users; prepare transaction '`+name.String()+`'`)
	f.wantLines(f.survey().Refusals, "has a prepared branch of a transaction across shards: start a sidecar")
	f.exec(dsn, `rollback prepared '`+name.String()+`'`)
	f.uninstall()
}
