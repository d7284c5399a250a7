package origin

import (
	"encoding/json"
	"strings"
	"testing"

	"ringside/internal/pgcatalog"
	"ringside/internal/rig"
)

// catalogChanges are run in this order. Each changes its catalog, and no other one that a poll looks at.
var catalogChanges = []struct{ catalog, setUp, change string }{
	{"pg_authid", "", "alter role current_user noinherit"},
	{"pg_auth_members", "create role staff", "grant staff to current_user"},
	{"pg_database", "", "do $$ begin execute format('alter database %I owner to staff', current_database()); end $$"},
	{"pg_db_role_setting", "", "alter role staff set work_mem = '5MB'"},
	{"pg_enum", "create type mood as enum ('sad')", "alter type mood rename value 'sad' to 'blue'"},
	{"pg_operator", "", "create operator === (leftarg = int, rightarg = int, function = int4eq)"},
	{"pg_cast", "", "create cast (point as inet) with inout"},
	{"pg_inherits", "create table parent (); create table child () inherits (parent)", "alter table child no inherit parent"},
	{"pg_policy", "", "create policy everyone on parent using (true)"},
	{
		"pg_subscription_rel",
		"create subscription feed connection 'host=127.0.0.1' publication feed with (connect = false, slot_name = none)",
		"insert into pg_subscription_rel select oid, 'child'::regclass, 'r' from pg_subscription",
	},
	{"pg_collation", `create collation plain from "C"`, "alter collation plain rename to bytewise"},
	{"pg_conversion", "", "create conversion latin for 'LATIN1' to 'UTF8' from iso8859_1_to_utf8"},
	{"pg_opclass", "", "create operator class own for type int using btree as storage int"},
	{"pg_amop", "", "alter operator family own using btree add operator 3 = (int, int)"},
	{"pg_amproc", "", "alter operator family own using btree add function 1 btint4cmp(int, int)"},
	{"pg_extension", "create extension tcn", "update pg_extension set extversion = '2' where extname = 'tcn'"},
	{"pg_ts_config", "", `create text search configuration site (parser = "default")`},
	{"pg_ts_config_map", "", "alter text search configuration site add mapping for word with simple"},
	{"pg_ts_config_map", "", "alter text search configuration english alter mapping for word with simple"},
	{"pg_ts_config_map", "", "alter text search configuration german drop mapping for email"},
	{"pg_ts_dict", "", "create text search dictionary words (template = simple)"},
	{"pg_ts_dict", "", "alter text search dictionary english_stem (stopwords = german)"},
	{"pg_replication_origin", "", "select pg_replication_origin_create('provider')"},
}

// Promise P3: a poll notices a change of each catalog for which a commit through a sidecar ends all results.
func TestPollsNoticeEachCatalogOfResults(t *testing.T) {
	f := fixtureAt(t, rig.OwnPostgres(t, nil).DSN(), Config{})
	type poll struct{ stamp, version, profile string }
	look := func() poll {
		t.Helper()
		stamp, described, err := f.SystemCatalog(t.Context(), "s1")
		rig.Must(t, err)
		if alone, err := f.CatalogStamp(t.Context(), "s1"); err != nil || alone != stamp {
			t.Fatalf("the stamp is %s, and that of the description %s: %v", alone, stamp, err)
		}
		var snapshot pgcatalog.Snapshot
		rig.Must(t, json.Unmarshal(described, &snapshot))
		return poll{stamp, snapshot.Results.Version, f.text("select md5((" + pgcatalog.ProfileSQL + "))")}
	}
	last := look()
	if released := f.text(pgcatalog.StampSQL); last.stamp != released {
		t.Errorf("the stamp of a new database is %s, and %s in released builds", last.stamp, released)
	}

	tested := map[string]bool{}
	for _, c := range catalogChanges {
		tested[c.catalog] = true
		if c.setUp != "" {
			f.exec(c.setUp)
			last = look()
		}
		f.exec(c.change)
		next := look()
		noticed := next.stamp != last.stamp && next.version != last.version
		switch c.catalog {
		case "pg_authid", "pg_auth_members", "pg_database":
			noticed = next.profile != last.profile
		case "pg_policy": // the results of a table with row security are not cached
			noticed = next.stamp != last.stamp
		}
		if !noticed {
			t.Errorf("%s: a poll finds %v before, and %v after", c.change, last, next)
		}
		last = next
	}
	for catalog := range strings.FieldsSeq(f.text("select array_to_string(ringside.result_catalogs(), ' ')")) {
		if !tested[catalog] {
			t.Errorf("catalogChanges lacks %s", catalog)
		}
	}
	if released := f.text(pgcatalog.StampSQL); !strings.HasSuffix(last.stamp, "+"+released) {
		t.Errorf("the stamp %s does not end with that of released builds, %s", last.stamp, released)
	}
}
