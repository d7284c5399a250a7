package plan

import (
	"strings"
	"testing"

	"ringside/internal/sql/syntax"
)

// Guards P10 and P11: another shard stands in for the home shard wherever it gives the same answer, and only there.
func TestWhatAnotherShardCanDoForAStatement(t *testing.T) {
	schema := shopSchema()
	for want, statements := range map[Portability][]string{
		Portable: {
			"select 1", "show work_mem", "select now(), pg_backend_pid()", "select setting from pg_settings",
			"select from users where id = 1", "unlisten *", "discard temp", "discard sequences", "close all",
			"select pg_advisory_unlock_all()",
		},
		WithHomeRows: {
			"select t.oid, nspname from pg_type t, pg_catalog.pg_namespace where typinput = 'array_in'::regproc",
			"select $1::text::regtype::oid", "select count(*) from pg_type where oid = 'tone'::regtype::oid",
		},
		Describable: {
			"select count(*) from users", "select nextval('users_id_seq')", "listen a", "select twice(1)",
			"select pg_advisory_unlock_all(), pg_advisory_lock(1)", "select txid_current()", "select oid from pg_class",
			"select * from pg_type", "select typacl from pg_type", "select xmin from pg_type",
			"select oid::regtype from pg_type", "select oid::regtype::oid from pg_type", "select 'tone'::regtype",
			"select oid from pg_type for update",
			"select format_type(oid, null) from pg_type", "select typinput::oid::regproc from pg_type",
			"select t.oid from pg_type t, pg_attribute", "with pg_type as (select 1) select from pg_type, pg_namespace",
		},
		NeedsHome: {"select from notes", "select from users, notes", "select from absent", "execute p", "selec"},
	} {
		for _, sql := range statements {
			if got := routeText(t, schema, sql).Portability; got != want {
				t.Errorf("%s: got %d, want %d", sql, got, want)
			}
		}
	}
}

func TestReplacedTypeCatalogsKeepTheirNames(t *testing.T) {
	rows := map[string]string{"pg_type": `{"(1,o'clock)"}`}
	got, err := ReplaceTypeCatalogs("select pg_type.oid, 'a'::regtype::oid from pg_catalog.pg_type, pg_enum e", rows)
	if err == nil {
		_, err = syntax.Parse(got)
	}
	if err != nil || strings.Contains(got, homePrefix) ||
		!strings.Contains(got, ") pg_type,") || !strings.HasSuffix(got, ") e") {
		t.Errorf("got %s, %v", got, err)
	}
	if got, err := ReplaceTypeCatalogs("select '"+homePrefix+"pg_type' from pg_type", rows); err == nil {
		t.Errorf("a string was changed: %s", got)
	}
}
