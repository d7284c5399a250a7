package main

import (
	"fmt"
	"strings"
	"testing"

	"ringside/cmd/ringside/internal/doctor"
	"ringside/internal/local/realpg"
	"ringside/internal/rig"
)

// doctorEndpoint has a role that may use the schema ringside and read the table, but owns neither.
func doctorEndpoint(t *testing.T, pg *realpg.Server) {
	db := pg.OwnedDatabase(t, realpg.OwnedOptions{Replication: true})
	runSQL(t, db.SuperuserDSN, fmt.Sprintf(`create table users (id int primary key); grant all on users to %s;
create schema ringside; grant usage, create on schema ringside to %[1]s; create role "Web"`, db.Owner))
	e := newExaminee(t, pg)
	e.superusers["s1"] = db.SuperuserDSN
	e.set("", `invalidation: "off"`)
	e.set("catalog", "dsn: "+db.DSN)
	e.set("caches[0]", "name: c1", "addr: "+rig.Redis(t).Addr())
	e.set("shards[0]", "name: s1", "dsn: "+db.DSN, "max_connections: 8")
	e.set("keyspaces[0]", "name: user", `pattern: "user:{id:int}"`, "table: users", "ttl: 1h")
	e.set("postgres", fmt.Sprintf("listen: %q", freeAddr(t)),
		"users: [{ name: Web, password: sesame }, { name: jobs, password: sesame }]")
	e.cure(e.finds("fault sql_users s1", "warning frozen_sidecar s1", "warning sql_triggers s1",
		"warning invalidation s1"))
	e.cure(e.finds("fault sql_rights s1", "warning frozen_sidecar s1", "warning invalidation s1"))
	runSQL(t, db.SuperuserDSN, `alter role jobs connection limit 0`)
	e.finds("warning sql_users s1", "warning invalidation s1")
	runSQL(t, db.SuperuserDSN, `alter role jobs connection limit -1; revoke connect on database `+
		runSQL(t, db.DSN, `select current_database()::text`)+` from public`)
	e.cure(e.finds("fault sql_users s1", "warning invalidation s1"))
	e.finds("warning invalidation s1")

	e.serve()
	e.paste(doctor.Cure{}, "ringside table shard users --by id --wait --admin "+e.admin)
	const triggers = `select string_agg(tgname, ' ' order by tgname) from pg_trigger where tgrelid = 'users'::regclass`
	if got := runSQL(t, db.DSN, triggers); !strings.Contains(got, "_deferred") || !strings.Contains(got, "_report_") {
		t.Errorf("the triggers are %s", got)
	}
	if tables := e.finds("warning invalidation s1").Tables; fmt.Sprint(tables) != "[{users id []}]" {
		t.Errorf("ringside's triggers are taken for obstacles: %v", tables)
	}
}
