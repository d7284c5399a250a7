package bind

import (
	"strings"
	"testing"

	"ringside/internal/pgcatalog"
)

// policySchema has a policy on docs, and a function f of the OID 1.
func policySchema(p pgcatalog.Policy, source string) *Schema {
	columns := []pgcatalog.Column{{Name: "org", Type: OIDInt8, Modifier: -1}, {Name: "peer", Type: OIDInt8, Modifier: -1}}
	return NewSchema(pgcatalog.Snapshot{
		Relations: []pgcatalog.Relation{
			{OID: 1, Schema: "app", Name: "docs", Kind: "r", Columns: columns, Policies: []pgcatalog.Policy{p}},
			{OID: 2, Schema: "app", Name: "members", Kind: "r", Columns: columns},
			{OID: 3, Schema: "app", Name: "tenant", Kind: "r"},
			{OID: 4, Schema: "app", Name: "kinds", Kind: "r"},
			{OID: 5, Schema: "app", Name: "All Members", Kind: "v", Uses: pgcatalog.Uses{Relations: []uint32{5, 2}}},
		},
		Functions: []pgcatalog.Function{
			{OID: 1, Schema: "app", Name: "f", Source: source, Immutable: true},
			{OID: 2, Schema: "app", Name: "g", Source: "select f() from tenant", Operators: []string{"@!"}},
			{OID: 3, Schema: "pg_catalog", Name: "query_to_xml"},
		},
	}, []ShardedTable{{Name: "app.docs", Column: "org"}, {Name: "app.members", Column: "org"}},
		ReferenceTable{Name: "app.kinds", Complete: true})
}

// wantPolicy fails unless the one policy of s reads what want names. An empty want stands for a local policy.
func wantPolicy(t *testing.T, s *Schema, code, want string) {
	t.Helper()
	got := ""
	for _, p := range s.Policies() {
		got += p.String()
	}
	if !strings.Contains(got, want) || want == "" && got != "" {
		t.Errorf("%s: got %q, want %q", code, got, want)
	}
}

func TestWhatTheFunctionOfAPolicyReads(t *testing.T) {
	for source, want := range map[string]string{
		"select current_setting('app.tenant')::int8":     "",
		"select k.tenant from kinds k where members > 1": "",
		"select 1 from tenant":                           "home table app.tenant",
		`select 1 from kinds k, "app" . "tenant"`:        "home table app.tenant",
		"select 1 FROM /* all */ ONLY Tenant":            "home table app.tenant",
		"select '--' in (table tenant)":                  "home table app.tenant",
		"select @! 1":                                    "home table app.tenant",
		"select g()":                                     "home table app.tenant",
		"select 1 from (members cross join kinds)":       "rows of app.members",
		`select 1 from "All Members"`:                    "rows of app.members",
		"begin execute $1; end":                          "dynamic SQL of app.f",
		"select query_to_xml($1, true, true, '')":        "dynamic SQL of pg_catalog.query_to_xml",
	} {
		wantPolicy(t, policySchema(pgcatalog.Policy{Uses: pgcatalog.Uses{Functions: []uint32{1}}}, source), source, want)
	}
}

func TestWhatTheSubqueryOfAPolicyReads(t *testing.T) {
	const others = "rows of app.members"
	for condition, want := range map[string]string{
		"exists (select from app.members m where m.org = docs.org)":                 "",
		"peer = 1 or not exists (select from app.members m where m.org = docs.org)": "",
		"org in (select m.org from app.members m)":                                  "",
		"org in (select m.org from app.members m limit 1)":                          others,
		"peer in (select m.org from app.members m)":                                 others,
		"exists (select from app.members m where m.peer = docs.org)":                others,
		"exists (select from app.members m where m.org = 7)":                        others,
		"exists (select from app.members m where m.org = docs.org or m.peer = 1)":   others,
		"what does not parse": others,
	} {
		p := pgcatalog.Policy{Uses: pgcatalog.Uses{Relations: []uint32{2}}, Conditions: []string{condition}}
		wantPolicy(t, policySchema(p, ""), condition, want)
	}
}

func TestALockedPolicyKeepsItsConditionsUnlessItHasChanged(t *testing.T) {
	with := func(version string, conditions ...string) pgcatalog.Snapshot {
		p := pgcatalog.Policy{Version: version, Uses: pgcatalog.Uses{Relations: []uint32{2}}, Conditions: conditions}
		return pgcatalog.Snapshot{Relations: []pgcatalog.Relation{{Policies: []pgcatalog.Policy{p}}}}
	}
	for version, want := range map[string]int{"1": 1, "2": 0} {
		c := with(version)
		if c.KeepConditions(with("1", "true")) || len(c.Relations[0].Policies[0].Conditions) != want {
			t.Errorf("version %s: %+v", version, c)
		}
	}
}
