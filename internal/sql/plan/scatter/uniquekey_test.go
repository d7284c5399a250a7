package scatter

import (
	"encoding/binary"
	"testing"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
)

// shelvesSchema has shelves and their books, which are sharded by tenant.
func shelvesSchema() *bind.Schema {
	const shelves, books = 20000, 20001
	number := func(name string, notNull bool) pgcatalog.Column {
		return pgcatalog.Column{Name: name, Type: bind.OIDInt8, NotNull: notNull}
	}
	index := func(oid, table uint32, name string, identifies bool, columns ...string) pgcatalog.Relation {
		return pgcatalog.Relation{
			OID: oid, Schema: "public", Name: name, Kind: "i", Table: table, Unique: true, Identifies: identifies,
			Distinguishes: columns, Involves: columns,
		}
	}
	refers := func(validated bool, pairs ...[2]string) pgcatalog.Reference {
		return pgcatalog.Reference{To: shelves, Pairs: pairs, Validated: validated}
	}
	return bind.NewSchema(pgcatalog.Snapshot{
		Relations: []pgcatalog.Relation{
			{OID: shelves, Schema: "public", Name: "shelves", Kind: "r", PrimaryKey: []string{"id"}, Columns: []pgcatalog.Column{
				number("id", true), number("tenant", true), number("room", true), number("place", true), number("code", false),
				{Name: "token", Type: bind.OIDUUID}, {Name: "name", Type: bind.OIDText, Loose: true},
			}},
			{OID: books, Schema: "public", Name: "books", Kind: "r", PrimaryKey: []string{"id"}, Columns: []pgcatalog.Column{
				number("id", true), number("tenant", true), number("shelf", false), number("old", false),
				number("near", false), number("far", false), number("room", false),
			}, Refers: []pgcatalog.Reference{
				refers(true, [2]string{"shelf", "id"}), refers(false, [2]string{"old", "id"}),
				refers(true, [2]string{"near", "id"}, [2]string{"tenant", "tenant"}),
				refers(true, [2]string{"far", "id"}, [2]string{"room", "room"}),
			}, Code: []pgcatalog.Code{{Kind: "trigger", Events: pgcatalog.OnUpdate, PerStatement: true}}},
			index(1, shelves, "shelves_pkey", true, "id"), index(2, shelves, "shelves_place", true, "room", "place"),
			index(3, shelves, "shelves_code", false, "code"), index(4, shelves, "shelves_token", true, "token"),
			index(5, shelves, "shelves_name", true, "name"), index(6, books, "books_pkey", true, "id"),
		},
		Functions: []pgcatalog.Function{
			{OID: 1, Schema: "pg_catalog", Name: "count", Kind: "a", Volatility: "i", Immutable: true},
			{OID: 2, Schema: "pg_catalog", Name: "random", Kind: "f", Volatility: "v"},
		},
	}, []bind.ShardedTable{{Name: "public.shelves", Column: "tenant"}, {Name: "public.books", Column: "tenant"}})
}

func uniqueKeyOf(t *testing.T, sql string) *UniqueKey {
	t.Helper()
	built, err := build(shelvesSchema(), scan(t, sql), func(q Question) Answer { return Answer{Question: q, Type: q.Likely} })
	if err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
	return built.Unique
}

// Guards that a plan has a unique key only if a shard that finds a row has them all.
func TestWhichPlansHaveAUniqueKey(t *testing.T) {
	const shelf, book, children = "public.shelves (id)", "public.books (id)", "children of public.shelves (id)"
	const joined = "select 1 from shelves s left join books b on b.tenant = s.tenant "
	for sql, want := range map[string]string{
		"select * from shelves where id = $1 limit 1":                                 shelf,
		"select * from shelves where '7'::int4 = id and room > 2":                     shelf,
		"select * from shelves where id in (7) order by 2 for update":                 shelf,
		"select count(*) from shelves where id = 7":                                   shelf,
		"select * from shelves where place = $1 and room = 2":                         "public.shelves (room, place)",
		"update shelves set room = 2 where id = $1":                                   shelf,
		"delete from shelves s using books b where b.id = $1 and b.tenant = s.tenant": book,
		joined + "where b.id = $1":                                                    book,
		"select * from books where shelf = $1":                                        children,
		"select * from books where near = $1":                                         children,
		"select * from books where far = $1 and room = $2":                            children,
		"select * from books where shelf = $1 and random() < 0.5":                     children + ", unless there are none",

		"select * from shelves where id in (7, 8)":                          "",
		"select * from shelves where id in ($1, $2)":                        "",
		"select * from shelves where id = any($1)":                          "",
		"select * from shelves where id <> 7":                               "",
		"select * from shelves where id = 7 or room = 2":                    "",
		"select * from shelves where id = $1::float8":                       "",
		"select * from shelves where id = room":                             "",
		"select * from shelves where id = random()":                         "",
		"select * from shelves where room = 2":                              "",
		"select * from shelves where code = 2":                              "",
		"select * from shelves where name = 'a'":                            "",
		"select count(*) + 1 from shelves where id = 7":                     "",
		"select id from shelves where id = 7 union all select 1 from books": "",
		"select 1 from shelves s, books b where s.id = 7":                   "",
		joined + "and b.id = $1":                                            "",
		"select * from books where old = $1":                                "",
		"select * from books where far = $1":                                "",
		"update books set room = 2 where id = $1":                           "",
	} {
		got := ""
		switch k := uniqueKeyOf(t, sql); {
		case k == nil:
		case k.Children == nil:
			got = k.String()
		case k.Children.NoneSQL == nil:
			got = "children of " + k.String() + ", unless there are none"
		default:
			got = "children of " + k.String()
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", sql, got, want)
		}
	}
}

func TestAUniqueKeyTakesOnlyParametersThatCompareExactly(t *testing.T) {
	const oidFloat8 = 701
	k := uniqueKeyOf(t, "select * from shelves where id = $1")
	for oid, want := range map[uint32]bool{bind.OIDInt2: true, bind.OIDInt8: true, oidFloat8: false} {
		if got := k.Takes([]uint32{oid}); got != want {
			t.Errorf("type %d: got %t", oid, got)
		}
	}
}

func TestTheUsualFormsOfAValueHaveOneText(t *testing.T) {
	const token = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"
	raw := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, 0xa0eebc999c0b4ef8), 0xbb6d6bb9bd380a11)
	textOf := func(condition string, format int16, value []byte) string {
		sql := "select * from shelves where " + condition
		params := &bind.Params{Formats: []int16{format}, Values: [][]byte{value}}
		return string(uniqueKeyOf(t, sql).Values[0].AppendText(nil, scan(t, sql), params))
	}
	for _, forms := range [][]string{
		{
			textOf("id = 258", 0, nil), textOf("id = '258'", 0, nil), textOf("id = $1", 0, []byte("258")),
			textOf("id = $1", 1, []byte{1, 2}), textOf("id = $1", 1, []byte{2: 1, 2}), textOf("id = $1", 1, []byte{6: 1, 2}),
		},
		{textOf("token = '"+token+"'", 0, nil), textOf("token = $1", 0, []byte(token)), textOf("token = $1", 1, raw)},
	} {
		for _, text := range forms {
			if text != forms[0] || text == "" {
				t.Errorf("the forms have the texts %q", forms)
			}
		}
	}
}
