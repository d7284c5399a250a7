package rehearsal

import (
	"fmt"
	"testing"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/syntax"
	"ringside/sidecar/admin"
	"ringside/sidecar/topology"
)

// blog has users and their posts, files with a uuid as the key, and labels.
func blog() Database {
	const int4, text, uuid, sequence = 23, 25, 2950, 100
	id := pgcatalog.Column{Name: "id", Type: int4, NotNull: true, Default: true, Sequence: sequence, UsesSequence: true}
	table := func(oid uint32, name string, columns ...pgcatalog.Column) pgcatalog.Relation {
		return pgcatalog.Relation{OID: oid, Schema: "public", Name: name, Kind: "r", Columns: columns, PrimaryKey: []string{"id"}}
	}
	index := func(table uint32, name, column string) pgcatalog.Relation {
		return pgcatalog.Relation{
			OID: 10 + table, Schema: "public", Name: name, Kind: "i", Table: table, Unique: true, Leads: column,
			Distinguishes: []string{column}, Involves: []string{column},
		}
	}
	email := index(1, "users_email", "email")
	email.Identifies = true
	return Database{
		Catalog: pgcatalog.Snapshot{
			Relations: []pgcatalog.Relation{
				table(1, "users", id, pgcatalog.Column{Name: "email", Type: text}), email,
				table(2, "posts", id, pgcatalog.Column{Name: "user_id", Type: int4}, pgcatalog.Column{Name: "label", Type: int4}),
				index(2, "posts_pkey", "id"),
				table(3, "files", pgcatalog.Column{Name: "id", Type: uuid}),
				table(4, "labels", id), table(5, "countries", id),
				{OID: 6, Schema: "public", Name: "recent", Kind: "v", Columns: []pgcatalog.Column{id},
					Uses: pgcatalog.Uses{Relations: []uint32{2}}},
			},
			Functions: []pgcatalog.Function{{OID: 1, Schema: "pg_catalog", Name: "max", Kind: "a", Volatility: "i", Immutable: true}},
		},
		Views: map[string]string{"public.recent": " SELECT posts.id FROM public.posts;"},
	}
}

var byUser = Layout{"public.users": "id", "public.posts": "user_id", "public.files": "id", "public.countries": ""}

// record returns what a sidecar keeps of statements, with their calls.
func record(t *testing.T, calls map[string]uint64) (r admin.StatementForms) {
	for sql, n := range calls {
		var text syntax.Scanned
		if _, err := new(syntax.Scanner).Next([]byte(sql), &text); err != nil {
			t.Fatal(err)
		}
		r.Calls, r.Queries = r.Calls+n, r.Queries+n
		r.Forms = append(r.Forms, admin.StatementForm{Text: string(text.AppendForm(nil)), SearchPath: []string{"public"}, Calls: n})
	}
	return r
}

func TestWhatAStatementComesTo(t *testing.T) {
	const home, byKey, everywhere = "1.00 0.00 0.00 0.00", "0.50 0.50 0.00 0.00", "1.00 1.00 1.00 0.00"
	cases := map[string]string{ // the loads of both shards, and the shares that are scattered and refused
		"select 5 from labels limit 1":                                               home,
		"select * from labels":                                                       home,
		"select * from countries":                                                    byKey,
		"select * from countries for share":                                          home,
		"select * from users where email = $1":                                       byKey,
		"update users set email = email where email = 'a' and id > 7":                "1.00 1.00 0.00 0.00", // with a probe
		"update countries set id = 5":                                                "1.00 1.00 0.00 0.00",
		"select * from posts where user_id = $2 and id = $1":                         byKey,
		"select * from users u, posts p where u.id = $1 and p.user_id = '7'":         byKey,
		"select * from files where id = $1":                                          byKey,
		"select * from posts where id = 7":                                           everywhere,
		"update posts set label = 5 where id = 7":                                    everywhere,
		"select * from recent":                                                       everywhere,
		"/* ringside: key=7 */ select * from posts where id = 7":                     byKey,
		"select * from posts where user_id in (7) and label in (1, 2, 3)":            byKey,
		"select * from posts where user_id in (7, 8)":                                "0.75 0.75 0.50 0.00",
		"select * from files where id in ('a', 'b', 'c')":                            "0.88 0.88 0.75 0.00",
		"select * from posts where user_id = any($1)":                                "0.94 0.94 0.88 0.00",
		"select * from posts p join countries c on c.id = p.label where user_id = 7": byKey,
		"select * from posts p join labels l on l.id = p.label where user_id = 7":    "1.50 0.50 1.00 0.00",
		"select label, max(id + 1) from posts group by 1":                            "2.00 1.00 1.00 0.00",
		"declare c cursor for select * from posts":                                   everywhere,
		"insert into posts (user_id) values ($1), ($2)":                              byKey,
		"insert into posts (id, user_id) values (7, 8)":                              "1.00 1.00 0.00 0.00", // with a probe
		"insert into users (email) values ($1)":                                      "1.00 1.00 0.00 0.00",
		"insert into files values ($1), ($2)":                                        "0.75 0.75 0.00 0.00",
		"insert into posts (user_id) select id from labels":                          "1.50 0.50 0.00 0.00",
		"update posts set id = default where label = 7":                              "1.00 0.00 0.00 1.00",
		"insert into posts (user_id, unknown) values (7, 8)":                         "1.00 0.00 0.00 1.00",
		"explain select * from posts":                                                "1.00 0.00 0.00 1.00",
		"explain select * from posts where user_id in (7, 8)":                        "0.75 0.25 0.00 0.50",
	}
	w := New(admin.StatementForms{}, blog(), topology.Format3)
	for sql, want := range cases {
		w.record = record(t, map[string]uint64{sql: 1})
		w.statements = []*statement{newStatement(w.record.Forms[0])}
		r := w.Report(byUser)
		if got := fmt.Sprintf("%.2f %.2f %.2f %.2f", r.HomeLoad, r.OtherLoad, r.Scattered, r.Refused); got != want {
			t.Errorf("%s: %s, want %s: %+v", sql, got, want, r)
		}
	}
}

func TestLoadingASchemaIsNotRehearsed(t *testing.T) {
	loading := record(t, map[string]uint64{
		"select pg_catalog.set_config('search_path', '', false)": 1, "select relname from pg_class": 40,
		"select * from pg_catalog.pg_index": 40, "select * from information_schema.columns": 40,
	})
	if r := New(loading, blog(), topology.Format3).Report(byUser); r.Missing == "" {
		t.Errorf("rehearsed: %+v", r)
	}
}

func TestAReportWeighsTheCalls(t *testing.T) {
	recorded := record(t, map[string]uint64{
		"select * from posts where user_id = 7": 45, "select * from posts where id = 7": 30, "select * from labels": 10,
		"explain select * from posts where label = 'secret'": 5,
	})
	recorded.Calls, recorded.Queries, recorded.Silent = 200, 100, []string{"a2"}
	w := New(recorded, blog(), topology.Format3)
	const want = `Rehearsal on two shards, of 200 statements; the record covers 90.0% of the queries:
- Left out are the statements of sidecars that did not answer: a2.
- For each query of today, the home shard would get 0.75 and the other shard 0.58.
- 16.7% of the statements would be scattered, which is 37.5% of those that use a sharded table. Most often:
    30 calls: select * from posts where id = ?
      -- the statement does not confine the sharded table public.posts to given values of user_id
- 2.8% would be REFUSED:
    5 calls: explain select * from posts where label = ?
      -- the statement needs several shards: the statement does not confine the sharded table public.posts to given values of user_id
`
	if got := Text(w.Report(byUser)); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	byID := w.Report(Layout{"public.posts": "id"}) // no plan of the other layout may be used
	if !byID.Relieves || byID.Scatters[0].Text != "select * from posts where user_id = ?" {
		t.Errorf("by id: %+v", byID)
	}
	if r := w.Report(Layout{"public.files": "id"}); r.Relieves || len(r.Refusals) > 0 || r.HomeLoad != 1 {
		t.Errorf("with a table that nothing uses: %+v", r)
	}
}
