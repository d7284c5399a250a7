package sql

import (
	"fmt"
	"regexp"
	"strings"
)

// A likeGenerator makes one statement on two likeTables, from a template with these placeholders:
//
//	{t} {u}        the tables
//	{c}            a column, the same throughout
//	{=}            a value of that column
//	{k} {name} …   a value of the column with that name
//	{a?} {b?}      a condition on that alias
//	{on}           a condition that joins a and b
//	{join}         a kind of join
//	{from}         a table, a view or a subquery, with the columns of a likeTable
//	{v} {row}      a new v, to which the row's id is to be added; the values of a new row
type likeGenerator struct {
	generator
	t, u, column string
	subqueries   int // how many more it may nest
	newVersion   func() int
}

var likePlaceholder = regexp.MustCompile(`\{[a-z=?]+\}`)

func (g *likeGenerator) expand(template string) string {
	return likePlaceholder.ReplaceAllStringFunc(template, func(placeholder string) string {
		switch name := strings.Trim(placeholder, "{}"); name {
		case "t":
			return g.t
		case "u":
			return g.u
		case "c":
			return g.column
		case "=":
			return g.operand(g.column)
		case "a?", "b?":
			return g.filter(name[:1])
		case "on":
			return g.expand(g.pick(likeJoinConditions...))
		case "join":
			return g.pick("join", "join", "left join", "right join", "full join")
		case "from":
			return g.relation()
		case "v":
			return fmt.Sprint(g.newVersion())
		case "row":
			return g.expand("({id}, {k}, {ref}, {name}, {token}, {v})")
		default:
			return g.pick(likeValues[name]...)
		}
	})
}

// operand returns a literal or a parameter.
func (g *likeGenerator) operand(column string) string {
	value := g.pick(likeValues[column]...)
	if !g.parameters || value == "null" || strings.Contains(value, ".") {
		return value
	}
	return g.parameter(argument{value: []byte(strings.Trim(value, "'"))})
}

func (g *likeGenerator) anyColumn() string { return g.pick("k", "k", "ref", "name", "name", "token") }

func (g *likeGenerator) filter(alias string) string {
	column := g.pick(g.column, g.column, g.anyColumn())
	qualified, odd := alias+"."+column, pick(g.Rand, spellingsOf[column]...)
	switch n := g.IntN(100); {
	case n < 15:
		return "(" + g.filter(alias) + g.pick(" or ", " or ", " and ", " and not ") + g.filter(alias) + ")"
	case n < 30:
		return fmt.Sprintf("%s in (%s, %s)", qualified, g.operand(column), g.operand(column))
	case n < 45 && odd.arguments == nil:
		return strings.NewReplacer("@", qualified, " id)", " "+alias+".id)").Replace(odd.condition)
	case n < 45 && g.parameters:
		return strings.NewReplacer("@", qualified, "$1", g.parameter(odd.arguments[0])).Replace(odd.condition)
	}
	return qualified + " = " + g.operand(column)
}

func (g *likeGenerator) relation() string {
	table := g.pick(g.t, g.u)
	switch n := g.IntN(100); {
	case n < 10:
		return g.pick("some_", "crossed_") + table
	case n < 40 && g.subqueries > 0:
		g.subqueries--
		return "(" + g.expand(g.pick(likeSubqueries...)) + ")"
	case n < 60 && table == "parts":
		return g.pick("high_parts", "(select "+likeColumns+" from low_parts)")
	}
	return table
}

var likeJoinConditions = []string{
	"a.{c} = b.{c}", "a.{c} = b.{c}", "b.{c} = a.{c} and {a?}", "a.{c} = b.{c} and {b?}", "a.k = b.ref", "a.ref = b.id",
	"a.id = b.id and {b?}", "a.k = b.k and a.name = b.name", "a.id = b.id and (a.{c} = b.{c} or {b?})",
}

var likeSubqueries = []string{
	"select * from {from} a where {a?}",
	"select id, ref as k, k as ref, name, token, v from {from} a",
	"select id, k + 1 as k, coalesce(ref, 1) as ref, name collate blind as name, token, v from {from} a",
	"select * from {t} order by v desc limit 3",
	"select * from {u} order by v offset 2",
	"select distinct on (token) * from {t} order by token, v",
	"select id, k, ref, name, token, max(v) over (partition by ref) as v from {from} a",
	"select * from {from} a union all select * from {from} b",
	"select * from {from} a where {a?} union select * from {from} b where {b?}",
	"select * from {t} a except select * from {t} b where {b?}",
	"select a.id, b.k, a.ref, b.name, a.token, coalesce(a.v, 0) + coalesce(b.v, 0) as v from {t} a {join} {u} b on {on}",
}

// likeQueries begin with one form for each rule by which a reader chooses its tokens.
var likeQueries = []string{
	"select * from {t} where {c} = {=}",
	"select * from {t} where {c} in ({=}, {=})",
	"select * from {t} where {c} = {=} or ref > 1",
	"select * from {t} where not ({c} = {=})",
	"select * from {t} where {c} is null",
	"select * from {t} where k = {k} and ref = {ref}",
	"select * from {t} where k = {k} or ref = {ref}",
	"select b.v from {t} a join {t} b on b.k = a.ref where a.k = 1",
	"select b.v from {t} a join {u} b on b.{c} = a.{c} where a.{c} = {=}",
	"select b.v from {t} a join {u} b on b.k = a.ref where a.k = 1",
	"select a.v, b.v from {t} a left join {u} b on b.{c} = a.{c} and a.{c} = {=}",
	"select * from (select * from {t} order by v desc limit 2) a where {c} = {=}",
	"select v from {t} a where {c} = {=} and not exists (select from {u} b where b.{c} = a.{c})",

	"select v from {from} a where {a?}",
	"select count(*), sum(v) from {from} a where {a?} and {a?}",
	"select a.v, b.v from {from} a {join} {from} b on {on}",
	"select a.v, b.v from {from} a {join} {from} b on {on} where {a?}",
	"select a.v, b.v from {from} a {join} {from} b on {on} where {b?}",
	"select a.v, b.v from {from} a {join} {from} b on {on} where {a?} and {b?}",
	"select a.v, b.v from {from} a {join} {from} b on {on} where {a?} or {b?}",
	"select a.v from {t} a left join {u} b on {on} where {a?} and b.id is null",
	"select a.v, b.v from {from} a {join} {from} b using ({c}) where {c} = {=}",
	"select a.v, b.v, c.v from {t} a {join} {u} b on {on} {join} {from} c on c.{c} = b.{c} where {a?}",
	"select a.v, b.v, c.v from {t} c {join} ({u} a {join} {t} b on {on}) on c.{c} = b.{c} where c.{c} = {=}",
	"select a.v, b.v from {t} a, {u} b where a.k = {k} and a.ref = {ref} and b.k = a.ref",
	"select a.v, b.v from {t} a, {u} b where a.{c} = {=} and (b.{c} = a.{c} or b.{c} = {=})",
	"select a.v, b.v from {t} a, {u} b where a.k = {k} and b.name = a.k::text",
	"select a.v, b.v from {t} a, crossed_{t} b where {a?} and {b?}",
	"select v from {t} a (id, ref, k) where {a?}",
	"select v from {t} a where k = ref and {a?}",
	"select v from {from} a where {a?} and exists (select from {from} b where {on})",
	"select v from {from} a where exists (select from {from} b where {on} and {b?})",
	"select v from {from} a where not exists (select from {from} b where {on} and {a?})",
	"select v from {from} a where {c} in (select {c} from {from} b where {b?})",
	"select v from {t} a where {a?} and {c} in (select {c} from {from} b)",
	"select v from {t} a where {a?} and {c} not in (select {c} from {u} b where id < 4)",
	"select v, {c} in (select {c} from {u} b where id < 4) from {t} a where {a?}",
	"select v, (select sum(v) from {from} b where {on}) from {from} a where {a?}",
	"select v, (select sum(v) from {t}) from {t} a where {a?}",
	"select v from {t} a where {a?} order by (select max(v) from {u} b where b.id = a.id), v limit 1",
	"select v from {t} a where {a?} order by v limit (select max(v) % 3 from {t})",
	"select a.v, n from {t} a, unnest(array(select v from {t})) n where {a?}",
	"select a.v, n from {t} a, (values ((select max(v) from {t}))) b (n) where {a?}",
	"select sum(v) from {t} a where {a?} having max(v) < (select max(v) from {t})",
	"select sum(v) filter (where {a?}), sum(v) from {t} a",
	"select sum(v) from {t} group by rollup ({c}) having {c} = {=} or grouping({c}) = 1",
	"select v from (select {c}, sum(v) as v from {t} group by {c}) a where {c} = {=}",
	`select a.v, b.v from {t} a left join lateral (select * from {u} b where {on} order by v limit 1) b on {b?}
		where {a?}`,
	"select v from {from} a where {a?} union all select v from {from} b where {b?}",
	"select id from {from} a where {a?} intersect select id from {from} b where {b?}",
	"select id from {t} a where {a?} except select ref::int from {t}",
	"select v from (table {t} union all table {u}) a where {a?}",
	"with w as (select * from {from} a) select a.v, b.v from w a, w b where {a?} and a.ref = b.id",
	"with w as materialized (select * from {from} a where {a?}) select a.v, b.v from w a {join} {u} b on {on}",
	"with {t} as (select id, ref as k, k as ref, name, token, v from {t}) select v from {t} a where {a?}",
	`with recursive w as (select k, ref, v from {t} a where {a?}
		union select b.k, b.ref, b.v from {t} b join w on b.k = w.ref) select v from w`,
}

const likeUpsert = `insert into {t} values {row} on conflict (id) do update
	set k = excluded.k, ref = excluded.ref, name = excluded.name, token = excluded.token, v = excluded.v`

// likeWrites have one statement, or several with semicolons between them. Some break a constraint at times.
var likeWrites = []string{
	likeUpsert, likeUpsert, likeUpsert,
	"update {t} set v = {v} + id where id = {id}",
	"update {t} set {c} = {=}, v = {v} + id where id = {id}",
	"update {t} set {c} = {=} where id = {id}",
	"update {t} set k = null, ref = null, name = null, token = null, v = {v} + id where id = {id}",
	"update {t} set ref = {ref}, name = {name}, v = {v} + id where {c} = {=} returning id",
	"update crossed_{t} set k = {ref}, v = {v} + id where id = {id}",
	"update {t} a set token = b.token, v = {v} + a.id from {u} b where b.id = a.id and b.{c} = {=}",
	"insert into {t} values {row}, {row} on conflict do nothing",
	"delete from {t} where id = {id}",
	"delete from {t} where id = 7; update {t} set id = 7 where id = {ref}", // to another partition or shard
	"with gone as (delete from {t} where id = {id} returning id) update {u} set v = {v} + id where id - 1 in (table gone)",
	`merge into {t} a using (values ({id})) b (id) on a.id = b.id when matched and a.ref = 2 then delete
		when matched then update set k = {k} when not matched then insert (id, name, v) values (b.id, {name}, {v})`,
	"update low_parts set {c} = {=} where id = {ref}; update all_high_parts set v = {v} + id where id = {id}",
	"begin; " + likeUpsert + "; savepoint s; delete from {t}; rollback to s; delete from {u} where id = {id}; commit",
	// A token that was reported in a subtransaction is reported again after its rollback.
	"begin; savepoint s; update {t} set v = 0; rollback to s; update {t} set v = {v} + id where id = {id}; commit",
	"begin; savepoint s; " + likeUpsert + "; release s; commit and chain; " + likeUpsert + "; commit",
	"begin; " + likeUpsert + "; reset all; update {u} set v = {v} + id where id = {id}; commit",
	"begin; delete from {t} where {c} = {=}; select v from {t} where k = 1; rollback",
}

// likeBulkWrites change a row after more values, or more rows, than a transaction reports one by one.
var likeBulkWrites = []string{
	"truncate {t} cascade",
	"truncate low_parts",
	"begin; insert into {t} (id, k, token) select i, i, md5(i::text)::uuid from generate_series(100, 1200) i; " +
		likeUpsert + "; update {u} set v = {v} + id where id = {id}; delete from {t} where id > 99; commit",
	"begin; insert into {t} (id, k) select i, 100 from generate_series(100, 2200) i; " +
		likeUpsert + "; delete from {t} where id > 99; commit",
	"begin; savepoint s; insert into {t} (id, k) select i, i from generate_series(100, 2200) i; rollback to s; " +
		likeUpsert + "; commit",
}
