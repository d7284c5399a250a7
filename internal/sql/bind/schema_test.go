package bind

import (
	"reflect"
	"testing"

	"ringside/internal/pgcatalog"
)

func catalogOfShop() *Schema {
	id := []pgcatalog.Column{{Name: "id", Type: OIDInt8, Modifier: -1}}
	relations := func(oids ...uint32) pgcatalog.Uses { return pgcatalog.Uses{Relations: oids} }
	return NewSchema(pgcatalog.Snapshot{
		Relations: []pgcatalog.Relation{
			{OID: 1, Schema: "pg_catalog", Name: "pg_class", Kind: "r"},
			{OID: 2, Schema: "public", Name: "pg_class", Kind: "r"},
			{OID: 3, Schema: "public", Name: "users", Kind: "p", Columns: id},
			{OID: 4, Schema: "old", Name: "users", Kind: "r", Columns: id},
			{OID: 5, Schema: "public", Name: "users_a", Kind: "p", Parents: []uint32{3}},
			{OID: 6, Schema: "public", Name: "users_a1", Kind: "r", Parents: []uint32{5}},
			{OID: 7, Schema: "public", Name: "users_pkey", Kind: "I", Table: 3, Unique: true, Distinguishes: []string{"id"}},
			{OID: 8, Schema: "public", Name: "mail_key", Kind: "i", Table: 6, Unique: true, Distinguishes: []string{"mail"}},
			{OID: 9, Schema: "public", Name: "active", Kind: "v", Uses: relations(9, 6)},
			{OID: 10, Schema: "public", Name: "Top Ten", Kind: "v", Uses: pgcatalog.Uses{Functions: []uint32{3}}},
			{OID: 11, Schema: "public", Name: "stats", Kind: "m", Uses: relations(9)},
			{OID: 12, Schema: "public", Name: "ids", Kind: "S"},
			{OID: 13, Schema: "public", Name: "parent", Kind: "r"},
			{OID: 14, Schema: "public", Name: "orders", Kind: "r", Parents: []uint32{13}, Columns: id},
			{OID: 15, Schema: "public", Name: "child", Kind: "r", Parents: []uint32{14}},
			{OID: 16, Schema: "public", Name: "both", Kind: "v", Uses: relations(3, 14)},
		},
		Functions: []pgcatalog.Function{
			{OID: 1, Schema: "pg_catalog", Name: "lower"},
			{OID: 2, Schema: "old", Name: "lower", Source: "select count(*) from ACTIVE"},
			{OID: 3, Schema: "public", Name: "ranks", Source: "begin perform old.lower(); perform ranks(); end"},
			{OID: 4, Schema: "public", Name: "best", Source: `table "Top Ten"`},
			{OID: 5, Schema: "public", Name: "twice", Source: "select 2 * superusers + users_"},
			{OID: 6, Schema: "public", Name: "new_id", Uses: relations(12)},
			{OID: 7, Schema: "public", Name: "wrapper", Source: "select new_id()"},
			{OID: 8, Schema: "public", Name: "dynamic", Source: "begin execute $1; end"},
			{OID: 9, Schema: "public", Name: "pure", Source: "select ids[1]", Immutable: true},
		},
	}, []ShardedTable{
		{Name: "public.users", Column: "id"},
		{Name: "public.orders", Column: "id", Switching: true},
		{Name: "public.fresh", Column: "id"},
	})
}

func catalogTableName(t *Table) string {
	if t == nil {
		return ""
	}
	return t.Name
}

func TestSchemaResolvesRelations(t *testing.T) {
	s, public := catalogOfShop(), []string{"public"}
	for _, c := range []struct {
		path         []string
		schema, name string
		kind         relationKind
		table        string
	}{
		{public, "", "pg_class", catalogRelation, ""},
		{[]string{"public", "pg_catalog"}, "", "pg_class", homeRelation, ""},
		{nil, "information_schema", "tables", catalogRelation, ""},
		{public, "pg_temp", "users", temporaryRelation, ""},
		{[]string{"none", "public", "old"}, "", "users", shardedRelation, "public.users"},
		{[]string{"old", "public"}, "", "users", homeRelation, ""},
		{nil, "public", "users_a1", shardedRelation, "public.users"},
		{public, "", "mail_key", indexRelation, "public.users"},
		{public, "", "active", dependentRelation, "public.users"},
		{public, "", "Top Ten", dependentRelation, "public.users"},
		{public, "", "stats", materializedRelation, "public.users"},
		{public, "", "ids", sequenceRelation, ""},
		{public, "", "parent", dependentRelation, "public.orders"},
		{public, "", "child", homeRelation, ""},
		{public, "", "both", dependentRelation, "public.orders"},
		{public, "", "fresh", shardedRelation, "public.fresh"},
	} {
		if r := s.relation(c.path, c.schema, c.name); r == nil || r.kind != c.kind || catalogTableName(r.table) != c.table {
			t.Errorf("%+v: got %+v", c, r)
		}
	}
	if r := s.relation(nil, "", "users"); r != nil {
		t.Errorf("with an empty path, users is %+v", r)
	}
	for name, want := range map[string]keyType{"users": {class: integerClass}, "orders": {}, "fresh": {}} {
		if got := s.relation(public, "", name).table.key; got != want {
			t.Errorf("the key of %s is %+v, want %+v", name, got, want)
		}
	}
	if got := s.relation(public, "", "users").crossUnique; len(got) != 1 || got[0].Name != "mail_key" {
		t.Errorf("unique across keys: %v", got)
	}
}

func TestSchemaResolvesFunctions(t *testing.T) {
	s, public := catalogOfShop(), []string{"public"}
	users := s.relation(public, "", "users").table
	for name, want := range map[string]function{
		"lower":   {builtIn: true},
		"ranks":   {user: true, table: users, needsHome: true},
		"best":    {user: true, table: users, needsHome: true},
		"twice":   {user: true},
		"wrapper": {user: true, needsHome: true},
		"dynamic": {user: true, needsHome: true},
		"pure":    {user: true},
		"absent":  {},
	} {
		got, known := s.function(public, "", name)
		if got.overloads = nil; !reflect.DeepEqual(got, want) || known != (name != "absent") {
			t.Errorf("%s: %+v, known %v; want %+v", name, got, known, want)
		}
	}
	if got, _ := s.function([]string{"old"}, "", "lower"); !got.builtIn || got.table != users {
		t.Errorf("an overloaded built-in function: %+v", got)
	}
	for source, want := range map[string]string{
		"perform Best()": "public.users", "users, orders": "public.orders", "select twice(superusers)": "",
	} {
		if got := catalogTableName(s.Mentioned(source)); got != want {
			t.Errorf("%s mentions %q, want %q", source, got, want)
		}
	}
}

func TestSchemaWithoutShardedTablesKnowsEveryName(t *testing.T) {
	s := NewSchema(pgcatalog.Snapshot{}, nil)
	_, known := s.function(nil, "", "f")
	if !known || s.relation(nil, "", "t").kind != homeRelation || s.relation(nil, "", "pg_type").kind != catalogRelation {
		t.Error("a name is unknown or of the wrong kind")
	}
}
