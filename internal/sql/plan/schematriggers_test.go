package plan

import (
	"testing"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
)

func TestATriggerThatUsesAHomeTableNeedsAllRows(t *testing.T) {
	for source, refused := range map[string]bool{
		`begin insert into audit values (new.id); end`:             true,
		`begin UPDATE ONLY "public"."audit" set n = 1; end`:        true,
		"begin perform from users u\n\tjoin\n\taudit on true; end": true,
		`begin perform log_it(); end`:                              true,
		bind.EachShard + ` delete from audit`:                      false,
		`begin new.audit := now(); end`:                            false,
		`begin if new.audit is distinct from old.audit then end`:   false,
		`begin update users set audit = 1; end`:                    false,
		"begin -- from audit\n /* into\naudit */ end":              false,
	} {
		id := []pgcatalog.Column{{Name: "id", Type: 20, Modifier: -1}}
		schema := bind.NewSchema(pgcatalog.Snapshot{
			Relations: []pgcatalog.Relation{
				{OID: 1, Schema: "public", Name: "users", Kind: "p", Columns: id},
				{OID: 2, Schema: "public", Name: "users_a", Kind: "r", Parents: []uint32{1}, Triggers: []uint32{1}},
				{OID: 3, Schema: "public", Name: "audit", Kind: "r"},
				{OID: 4, Schema: "archive", Name: "users", Kind: "r"},
			},
			Functions: []pgcatalog.Function{
				{OID: 1, Schema: "public", Name: "fires", Source: source},
				{OID: 2, Schema: "public", Name: "log_it", Source: "delete from audit"},
			},
		}, []bind.ShardedTable{{Name: "public.users", Column: "id"}})
		if r := routeText(t, schema, "delete from users where id = 1"); (r.Target == AllRows) != refused {
			t.Errorf("with the trigger %q a write goes to %s (%s)", source, r.Target, r.Reason)
		}
		if r := routeText(t, schema, "select from users where id = 1"); r.Target != ByKey {
			t.Errorf("with the trigger %q a read goes to %s (%s)", source, r.Target, r.Reason)
		}
	}
}
