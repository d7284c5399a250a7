package plain

import (
	"encoding/hex"
	"strings"
	"testing"
	"time"

	"ringside/internal/pgcatalog"
	"ringside/internal/rig"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/syntax"
	"ringside/shard/keyspace"
	"ringside/sidecar/topology"
)

// describe returns what a statement skips: "guard" and the keys of its report, or "long way".
func describe(t *testing.T, sql string, params ...string) string {
	columns := []pgcatalog.Column{
		{Name: "tenant", Type: bind.OIDText, Modifier: -1}, {Name: "id", Type: bind.OIDInt8, Modifier: -1},
		{Name: "n", Type: bind.OIDInt4, Modifier: -1},
	}
	relation := func(oid uint32, name, kind string) pgcatalog.Relation {
		return pgcatalog.Relation{OID: oid, Schema: "public", Name: name, Kind: kind, Columns: columns}
	}
	schema := bind.NewSchema(pgcatalog.Snapshot{Relations: []pgcatalog.Relation{
		relation(20000, "orders", "r"), relation(20001, "notes", "r"), relation(20002, "recent", "v"),
		relation(20003, "events", "p"), relation(20004, "it's", "r"),
	}}, []bind.ShardedTable{{Name: "public.orders", Column: "tenant"}})

	var text syntax.Scanned
	_, err := new(syntax.Scanner).Next([]byte(sql), &text)
	rig.Must(t, err)
	var given bind.Params
	for _, value := range params {
		given.Values = append(given.Values, []byte(value))
	}
	var route plan.Route
	session := &bind.Session{SearchPath: []string{"public"}, UTF8: true}
	rig.Must(t, plan.Analyze(&text).Route(schema, session, &text, &given, &route))
	if route.Plain == nil {
		return "long way"
	}
	w := new(Writes).Of(route.Plain, Cluster{Topology: &topology.Topology{}, Keyspaces: []*keyspace.Keyspace{
		{Table: "orders", Fields: []keyspace.Field{{Name: "tenant"}, {Name: "id"}}},
		{Table: "public.notes", Fields: []keyspace.Field{{Name: "id"}}},
	}}, time.Time{})
	if w == nil {
		return "long way"
	}
	var skips []string
	if w.mayBeUnguarded {
		skips = append(skips, "guard")
	}
	_, detail := w.Keys(route.WrittenValues)
	for key := range strings.FieldsSeq(string(detail)) {
		values := strings.Split(key, ",")
		for i := range values {
			value, err := hex.DecodeString(values[i])
			rig.Must(t, err)
			values[i] = string(value)
		}
		skips = append(skips, strings.Join(values, ","))
	}
	return strings.Join(skips, " ")
}

// Guards P3 and P4: a trigger is skipped only if the statement names all that it would see.
func TestWhatAWriteSkips(t *testing.T) {
	for _, c := range []struct {
		sql    string
		params []string
		want   string
	}{
		{"update notes set n = 7 where id = 8", nil, "8"},
		{"update notes set n = $2 where id = $1", []string{" +008", "1"}, "8"},
		{"delete from notes where id in (2, 1) and n > 0", nil, "1 2"},
		{"update notes set id = 8, n = 1 where id = 8", nil, "8"},
		{"insert into notes (id, n) values (1, 5), (2, 6) on conflict do nothing", nil, "1 2"},
		{"insert into notes values ('a', 3, 4) on conflict (id) do update set n = 1", nil, "3"},
		{"update orders set n = 1 where id = 5 and tenant = 'a'", nil, "guard 5,a"},
		{"delete from orders where id in (5, 6) and tenant = 'a'", nil, "guard 5,a 6,a"},
		{"insert into orders values ('a', 5)", nil, "guard 5,a"},

		{"update orders set n = 1 where tenant = 'a'", nil, "guard"},
		{"update orders set n = 1 where id = 5 and tenant = 'a '", nil, "guard"},
		{"insert into orders (tenant) values ('a')", nil, "guard"},
		{"update orders set n = 1 where id = 5", nil, ""},
		{"insert into orders values ('a', 5) on conflict (n) do update set n = 1", nil, ""},
		{"insert into orders values ('a', 5) on conflict on constraint x do update set n = 1", nil, ""},
		{"insert into orders select * from notes where tenant = 'a' and id = 1", nil, ""},
		{"update notes set id = 9 where id = 8", nil, ""},
		{"update notes set id = id + 1 where id = 8", nil, ""},
		{"update notes set n = 1 where id = 8 or n = 2", nil, ""},
		{"update notes set n = 1 where id = 8 + 1", nil, ""},
		{"update notes set n = 1 where id = $1", []string{"8.5"}, ""},
		{"insert into notes (id) values (1), (default)", nil, ""},
		{"insert into notes (id) overriding user value values (1)", nil, ""},
		{"insert into notes (id) values (3) on conflict (id) do update set id = 4", nil, ""},

		{"update recent set n = 1 where id = 8", nil, "long way"},
		{"update events set n = 1 where id = 8", nil, "long way"},
		{`update "it's" set n = 1 where id = 8`, nil, "long way"},
		{"update notes set n = (select 1 from recent) where id = 8", nil, "long way"},
		{"update notes set n = unknown() where id = 8", nil, "long way"},
		{"update notes set tenant = set_config('a.b', '', true) where id = 8", nil, "long way"},
		{"with d as (delete from notes) update notes set n = 1 where id = 8", nil, "long way"},
		{"explain analyze delete from notes where id = 8", nil, "long way"},
		{"delete from notes where current of c", nil, "long way"},
		{"merge into notes using (select) s on id = 8 when matched then delete", nil, "long way"},
	} {
		if got := describe(t, c.sql, c.params...); got != c.want {
			t.Errorf("%s %q: got %q, want %q", c.sql, c.params, got, c.want)
		}
	}
}
