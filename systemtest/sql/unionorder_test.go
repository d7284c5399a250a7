package sql

import (
	"fmt"
	"strings"
	"testing"
)

// Promise P10: LIMIT and OFFSET count the rows of a UNION ALL branch by branch, as one server does.
func TestUnionAllWithBoundsKeepsItsBranchesOrder(t *testing.T) {
	c := twoShards(t)
	app := connect(t, c.endpoint())
	home, away := c.keysOn(0, 780_000, 2), c.keysOn(1, 780_000, 2)
	app.exec(`create view preferred as select name, visits from users where name = 'union a'
		union all select name, visits from users where name = 'union b'`)
	defer app.exec("drop view preferred; delete from users where name like 'union %'; delete from notes where id = 78")

	// $A finds the row a by its key, and $a by its name. Neighbours are on different shards.
	for _, ids := range [][]int64{{away[0], home[0], away[1], home[1]}, {home[0], away[0], home[1], away[1]}} {
		app.exec("delete from users where name like 'union %'")
		var branches []string
		for i, id := range ids {
			letter := string(rune('a' + i))
			app.exec("insert into users values ($1, $2, $3)", id, "union "+letter, i)
			branches = append(branches,
				"$"+strings.ToUpper(letter), fmt.Sprint("select name from users where id = ", id),
				"$"+letter, fmt.Sprintf("select name from users where name = 'union %s'", letter))
		}
		check := func(want, sql string, args ...any) {
			t.Helper()
			rows, err := app.try(strings.NewReplacer(branches...).Replace(sql), args...)
			if got := strings.NewReplacer("union ", "", "\n", " ").Replace(rows); err != nil || got != want {
				t.Errorf("%s: got %q (%v), want %q", sql, got, err, want)
			}
		}
		const all = "select name from users where name like 'union %'"
		for sql, want := range map[string]string{
			"$A union all $B limit 1":                                          "a",
			"$a union all $b limit 1":                                          "a",
			"$A and false union all $B union all $C limit 1":                   "b",
			"$A union all $B union all $C union all $D limit 3":                "a b c",
			"$A union all ($B union all $C) union all $D limit 2 offset 1":     "b c",
			"$a union all $b union all $c offset 1":                            "b c",
			"$A union all $B union all $C fetch first 2 rows only":             "a b",
			"$A union all $B union all $C limit (select 2)":                    "a b",
			"$A union all $B union all select 'none' limit 2":                  "a b",
			"select 'first' union all ($A union all $B) limit 2":               "first a",
			"$A union all $B union all select body from notes limit 2":         "a b",
			"($A intersect $a) union all $B limit 1":                           "a",
			"($A union all $B limit 1) union all $C":                           "a c",
			"(" + all + " order by visits desc) union all $B limit 3":          "d c b",
			"(" + all + " order by visits limit 2) union all $D limit 3":       "a b d",
			"select ($A union all $B limit 1)":                                 "a",
			"select * from ($A union all $B limit 1) u":                        "a",
			"select upper(name) from ($a union all $b) u limit 1":              "UNION A",
			"select * from (select * from ($A union all $B) u) v limit 1":      "a",
			"select name from preferred where visits < 9 limit 1":              "a",
			"select name from preferred, pg_backend_pid() limit 1":             "a",
			"select * from ($A union all $B union all select 'z') u limit 1":   "a",
			"with u as ($A union all $B limit 1) select * from u":              "a",
			"with u as materialized ($A union all $B) select * from u limit 1": "a",

			"with u as ($A and random() < 2 union all $B) select * from u limit 1":                                       "a",
			"select name from users where name = ($A union all $B limit 1)":                                              "a",
			"select count(*) from users where id = 0 or exists ($A union all $B) having false":                           "",
			"insert into notes select 78, name from ($A union all $B limit 1) u returning body":                          "a",
			"update users set visits = visits where name = ($A union all $B limit 1) returning name":                     "a",
			"select (select name from users where id = u.id union all $B limit 1) from users u where u.name = 'union a'": "a",
		} {
			check(want, sql)
		}
		app.exec("delete from notes where id = 78")
		check(`{"name":"a"}`, "select to_json(u) from ($A union all $B) u limit 1")
		check(`{"name":"b"}`, "select * from (select to_json(u) from ($A union all $B) u) v limit 1 offset 1")
		check(`{"name":"b"}`, "select to_json(u) from ($A union all $B union all $C) u where name > 'union a' limit 1")
		check("b|1", "select name, row_number() over (order by name desc) from ($A union all $B) u limit 1")
		check("", "select from users where id = $1 union all select from users where id = $2 limit 1", ids[0], ids[1])
		const byKey = "select name from users where id = $1 union all select name from users where id = $2"
		check("a", byKey+" limit $3", ids[0], ids[1], 1)
		check("b", byKey+" limit $3 offset $4", ids[0], ids[1], 5, 1)
	}
}
