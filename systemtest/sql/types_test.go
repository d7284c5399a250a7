package sql

import (
	"fmt"
	"reflect"
	"strconv"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/rig"
)

func TestClientsSeeTheTypesOfTheHomeShard(t *testing.T) {
	rig.Soak(t)
	c := sharedReferences(t)
	for shard := range c.shards { // each then gives the same names to other OIDs
		direct := connect(t, c.direct(shard, "app"))
		for i := range shard {
			direct.exec(fmt.Sprintf("create type only_%d as enum ('here')", i))
		}
		direct.exec(`create type tone as enum ('low', 'high'); create type chord as (root tone, tones tone[]);
			create domain tones as tone[]; create type span as range (subtype = chord);
			create type song as (t tones, s span_multirange)`)
	}
	r := newReferenceTest(t, c)
	r.exec("alter table pets add tone tone, add tones tone[]")
	home := r.copies[0]
	oidOf := func(name string) uint32 {
		oid, err := strconv.ParseUint(home.exec("select $1::text::regtype::oid", name), 10, 32)
		rig.Must(t, err)
		return uint32(oid)
	}
	tone, tones := oidOf("tone"), oidOf("tone[]")
	if r.copies[2].exec("select 'tone'::regtype::oid") == fmt.Sprint(tone) {
		t.Fatal("the shards have the same OIDs")
	}

	t.Run("pgx with an array of an enum", func(t *testing.T) {
		app := connect(t, c.endpoint())
		app.exec(r.fill("begin; select from pets where id = $c")) // the lookups must leave that shard
		for _, name := range []string{"tone", "_tone"} {
			loaded, err := app.LoadType(t.Context(), name)
			rig.Must(t, err)
			app.TypeMap().RegisterType(loaded)
		}
		app.want(fmt.Sprint(tone), "select 'tone'::regtype::oid")
		app.exec("commit")
		want := []string{"high", "low"}
		app.exec(r.fill("insert into pets (id, tone, tones) values ($a, $1, $2), ($b, $1, $2), ($c, $1, $2)"), "low", want)
		for _, sql := range []string{
			"select tones from pets where id = $b and tones = $1",
			"select tones from pets where tones = $1",
			"select tones from pets where tones = $1 group by tones",
			"update pets set tones = $1 returning tones",
		} {
			rows, _ := app.Query(t.Context(), r.fill(sql), want) // see Err
			n := 0
			for ; rows.Next(); n++ {
				var got []string
				rig.Must(t, rows.Scan(&got))
				if oid := rows.FieldDescriptions()[0].DataTypeOID; oid != tones || !reflect.DeepEqual(got, want) {
					t.Errorf("%s: got %v of type %d, want %v of type %d", sql, got, oid, want, tones)
				}
			}
			if rig.Must(t, rows.Err()); n == 0 {
				t.Errorf("%s: no rows", sql)
			}
		}
	})

	// The home shard's own answer is the measure, byte for byte.
	t.Run("binary values", func(t *testing.T) {
		const values = `$1 as a, array[$1, null] as b, array[row($1, array[$1])::chord] as c, row(1, array[$1]) as d,
			row(array[$1], span_multirange(span('(low,{low})', '(high,{})'), 'empty'))::song as e, '{}'::tone[] as f,
			null::chord as g, array_fill($1, array[100, 100]) as h`
		direct, w := dial(t, c.direct(0, "app")), dial(t, c.endpoint())
		for i, where := range []string{"id = $b", "id = $c", "id > $a - 1000 limit 1"} {
			for _, name := range []string{"", fmt.Sprint("s", i)} {
				ask := func(w *wire, from string) string {
					bind := &pgproto3.Bind{
						PreparedStatement: name, Parameters: [][]byte{[]byte("low")}, ResultFormatCodes: []int16{1},
					}
					parse := &pgproto3.Parse{Name: name, Query: "select " + values + from, ParameterOIDs: []uint32{tone}}
					return w.ask(parse, &pgproto3.Describe{ObjectType: 'S', Name: name},
						bind, &pgproto3.Execute{}, &pgproto3.Sync{}) +
						w.ask(bind, &pgproto3.Describe{ObjectType: 'P'}, &pgproto3.Execute{}, &pgproto3.Sync{})
				}
				rig.Must(t, differ(where, ask(w, r.fill(" from pets where "+where)), ask(direct, "")))
			}
		}
		const cursor = "begin; declare c binary cursor for select '{low}'::tone[] %s; fetch c; commit"
		rig.Must(t, differ("a binary cursor", w.query(fmt.Sprintf(cursor, r.fill("from pets where id = $c"))),
			direct.query(fmt.Sprintf(cursor, ""))))
	})

	t.Run("a type that the transaction has created", func(t *testing.T) {
		app := connect(t, c.endpoint())
		for _, create := range []string{"create type pitch as enum ('flat', 'sharp')",
			"do $$ begin create type pitch as enum ('flat', 'sharp'); end $$"} {
			app.exec("begin; " + create + "; alter table pets add pitch pitch")
			pitch := app.exec("select 'pitch'::regtype::oid")
			for _, sql := range []string{
				"update pets set pitch = $1 where id in ($a, $b, $c) returning pitch",
				"select pitch from pets where id = $c and pitch = $1",
				"insert into pets (id, pitch) values ($b, $1) on conflict (id) do update set pitch = $1 returning pitch",
			} {
				got := app.PgConn().ExecParams(t.Context(), r.fill(sql), [][]byte{[]byte("sharp")}, nil, nil, nil).Read()
				if got.Err != nil || len(got.Rows) == 0 || rowText(got.Rows[0]) != "sharp" ||
					fmt.Sprint(got.FieldDescriptions[0].DataTypeOID) != pitch {
					t.Fatalf("%s: got %+v, want rows of the type %s", sql, got, pitch)
				}
			}
			app.exec("rollback")
		}
	})

	t.Run("a type that one shard lacks", func(t *testing.T) {
		app := routingTest{cluster: c.handle(t), client: connect(t, c.endpoint())}
		app.wantError("0A000", "/* ringside: shard=s2 */ select 'here'::only_0")
		connect(t, dsn(c.First().Postgres, "app", "app/s2")).want("here", "select 'here'::only_0")
		home.exec("create type at_home as enum ('here')")
		_, err := app.PgConn().ExecParams(t.Context(), r.fill("select $1 is null from pets where id = $b"),
			[][]byte{nil}, []uint32{oidOf("at_home")}, nil, nil).Close()
		if sqlState(err) != "0A000" {
			t.Errorf("got %v, want 0A000", err)
		}
		app.want("low", r.fill("select tone from pets where id = $b"))
	})
}
