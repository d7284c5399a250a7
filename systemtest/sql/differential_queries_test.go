package sql

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgtype"
)

// A sample is a generated statement, with what is needed to judge an answer.
type sample struct {
	sql       string
	arguments []argument
	exotic    bool // it may be refused
	writes    bool
	// ordered says that only one order of the rows is right. Without it, and without ranked, any is.
	ordered bool
	// ranked gives the rows of sql before LIMIT and OFFSET. It has a further column, which is equal in rows that tie.
	ranked          string
	rankedArguments int // how many of arguments it takes
	offset          int
	// anyScale has the columns in which a server may return any one of several equal numbers, such as 1.0 or 1.00.
	anyScale []bool
}

// An argument is the value of a parameter.
type argument struct {
	oid    uint32
	format int16
	value  []byte
}

func (a argument) String() string {
	return fmt.Sprintf("%q (type %d, format %d)", a.value, a.oid, a.format)
}

// A term is an expression of a query.
type term struct {
	sql string
	*domain
}

// A source is a FROM clause whose joins are all co-located or with a reference table.
type source struct {
	with, from string
	where      string // a join condition, if any
	tenant     string // an expression that is a shard key and a tenant's id, and never NULL; may be empty
	terms      []term
}

// termsOf returns a table's fields under an alias.
func termsOf(alias string, table sampleTable) (terms []term) {
	for _, f := range table.fields {
		terms = append(terms, term{alias + "." + f.name, f.domain})
	}
	return terms
}

var (
	factTerms   = append(termsOf("f", factsTable), term{"f.tenant", counts}, term{"f.id", plainInts})
	tenantTerms = append(termsOf("t", tenantsTable), term{"t.id", counts})
	remarkTerms = append(termsOf("r", remarksTable), term{"r.tenant", counts}, term{"r.id", plainInts})
	regionTerms = append(termsOf("g", regionsTable), term{"g.id", counts})
	totalTerms  = []term{{"v.tenant", counts}, {"v.facts", counts}, {"v.total", prices}}
	someTerms   = []term{{"v.tenant", counts}, {"v.id", plainInts}, {"v.icu", words}, {"v.i4", plainInts}}
	factsAlone  = source{from: "facts f", tenant: "f.tenant", terms: factTerms}
)

func joined(from, tenant string, terms ...[]term) source {
	return source{from: from, tenant: tenant, terms: slices.Concat(terms...)}
}

var sampleSources = []source{
	joined("tenants t", "t.id", tenantTerms),
	joined("remarks r", "r.tenant", remarkTerms),
	joined("late_remarks r", "r.tenant", remarkTerms),
	joined("vacant e", "e.tenant", termsOf("e", vacantTable)),
	joined("public.labels l", "", termsOf("l", labelsTable), []term{{"l.code", words}}),
	joined("facts f join tenants t on t.id = f.tenant", "t.id", factTerms, tenantTerms),
	joined("facts f join remarks r using (tenant)", "f.tenant", factTerms, remarkTerms),
	joined("tenants t left join remarks r on r.tenant = t.id and r.stars > 2", "t.id", tenantTerms, remarkTerms),
	joined("remarks r right join facts f on r.tenant = f.tenant and r.fact = f.id", "f.tenant", factTerms, remarkTerms),
	joined("remarks r full join tenants t on r.tenant = t.id", "", tenantTerms, remarkTerms),
	joined("tenants t left join vacant e on e.tenant = t.id", "t.id", tenantTerms, termsOf("e", vacantTable)),
	joined("facts f left join regions g on g.id = f.region", "f.tenant", factTerms, regionTerms),
	joined("regions g join tenants t on t.home >= g.id", "t.id", tenantTerms, regionTerms),
	joined("tenants t join regions g on g.id = t.home left join facts f on f.tenant = t.id and f.ok", "t.id",
		tenantTerms, regionTerms, factTerms),
	{
		from: "tenants t, remarks r", where: "r.tenant = t.id", tenant: "t.id",
		terms: slices.Concat(tenantTerms, remarkTerms),
	},
	joined("(select * from facts where i2 >= 0) f", "f.tenant", factTerms),
	joined("tenants t left join (select tenant, count(*) as facts, sum(price) as total from facts group by tenant) v "+
		"on v.tenant = t.id", "t.id", tenantTerms, totalTerms),
	joined("tenants t, lateral (select * from facts where tenant = t.id order by id desc limit 2) f", "t.id",
		tenantTerms, factTerms),
	{with: "with f as (select * from facts where hits < 4) ", from: "f", tenant: "f.tenant", terms: factTerms},
	joined("good_facts f", "f.tenant", factTerms),
	joined("good_recent_facts v", "v.tenant", someTerms, []term{{"v.n", anyScale}}),
	joined("named_facts v", "v.tenant",
		[]term{{"v.id", plainInts}, {"v.name", words}, {"v.label", words}, {"v.price", prices}, {"v.mood", moods}}),
	joined("tenant_totals v join tenants t on t.id = v.tenant", "t.id", totalTerms, tenantTerms),
	joined("mood_totals v", "", []term{{"v.mood", moods}, {"v.facts", counts}, {"v.mean", prices}, {"v.last", words}}),
	joined("top_facts v", "", someTerms),
}

// A generator makes one statement.
type generator struct {
	*rand.Rand
	parameters bool // whether values may become parameters
	arguments  []argument
}

func (g *generator) chance(percent int) bool { return g.IntN(100) < percent }

func (g *generator) pick(choices ...string) string { return pick(g.Rand, choices...) }

func (g *generator) parameter(a argument) string {
	g.arguments = append(g.arguments, a)
	return "$" + strconv.Itoa(len(g.arguments))
}

// value returns a literal or a parameter, whose type the server takes from the other side of an operator.
func (g *generator) value(d *domain) string {
	value := g.pick(d.values...)
	if g.parameters && g.chance(60) {
		return g.parameter(argument{value: []byte(value)})
	}
	return quoted(value)
}

// number returns a literal, or a parameter in one of the forms that drivers use.
func (g *generator) number(n int) string {
	if !g.parameters || g.chance(30) {
		return strconv.Itoa(n)
	}
	return g.parameter(pick(g.Rand,
		argument{value: []byte(strconv.Itoa(n))},
		argument{pgtype.Int2OID, pgtype.BinaryFormatCode, binary.BigEndian.AppendUint16(nil, uint16(n))},
		argument{pgtype.Int8OID, pgtype.BinaryFormatCode, binary.BigEndian.AppendUint64(nil, uint64(n))}))
}

func (g *generator) tenant() int { return 1 + g.IntN(tenantCount+2) }

// keyCondition confines a shard key to a few values, or nearly does.
func (g *generator) keyCondition(s source) string {
	equal := func() string { return s.tenant + " = " + g.number(g.tenant()) }
	switch g.IntN(6) {
	case 0:
		return fmt.Sprintf("%s in (%s, %s, %s)",
			s.tenant, g.number(g.tenant()), g.number(g.tenant()), g.pick("3", "null"))
	case 1:
		list := fmt.Sprintf("{%d,%d,%d,%d}", g.tenant(), g.tenant(), g.tenant(), g.tenant())
		if g.parameters {
			return s.tenant + " = any(" + g.parameter(argument{value: []byte(list)}) + ")"
		}
		return s.tenant + " = any(" + quoted(list) + ")"
	case 2:
		return "(" + equal() + " or " + equal() + ")"
	case 3:
		return "(" + equal() + " or " + g.comparison(pick(g.Rand, s.terms...)) + ")"
	case 4:
		return fmt.Sprintf("%s not in (%d, %d)", s.tenant, g.tenant(), g.tenant())
	}
	return equal()
}

func (g *generator) comparison(t term) string {
	switch {
	case g.chance(15):
		return t.sql + g.pick(" is null", " is not null", " is not null")
	case t.family == texts && g.chance(20):
		return t.sql + g.pick(" like 'a%'", " not ilike '%b%'", " ~ '^[a-z]'")
	case t.family != arrays && g.chance(15):
		return fmt.Sprintf("%s in (%s, %s)", t.sql, g.value(t.domain), g.value(t.domain))
	}
	return t.sql + g.pick(" < ", " <= ", " = ", " <> ", " <> ", " >= ", " > ", " is distinct from ") + g.value(t.domain)
}

// condition returns a condition whose subqueries are co-located or on a reference table.
func (g *generator) condition(s source) string {
	some := func() string { return g.comparison(pick(g.Rand, s.terms...)) }
	switch n := g.IntN(100); {
	case n < 20 && s.tenant != "":
		return g.keyCondition(s)
	case n < 35 && s.tenant != "":
		return fmt.Sprintf(g.pick(
			"exists (select from remarks x where x.tenant = %s and x.stars > 3)",
			"not exists (select from remarks x where x.tenant = %s and x.seen)",
			"%s in (select x.tenant from facts x where x.mood = 'happy')",
			"%s in (select x.tenant from facts x group by x.tenant having count(*) > 4)",
			"(select count(*) from facts x where x.tenant = %s) > 4",
			"%s %% 5 in (select x.id from regions x where x.open)",
			"%s > (select max(x.id) * 3 from regions x)",
		), s.tenant)
	case n < 50:
		return "(" + some() + g.pick(" or ", " or ", " and ", " or not ") + some() + ")"
	}
	return some()
}

func (g *generator) where(s source) string {
	var conditions []string
	if s.where != "" {
		conditions = append(conditions, s.where)
	}
	for range pick(g.Rand, 0, 0, 1, 1, 1, 2) {
		conditions = append(conditions, g.condition(s))
	}
	return clause(" where ", conditions, " and ")
}

func clause(keyword string, items []string, separator string) string {
	if len(items) == 0 {
		return ""
	}
	return keyword + strings.Join(items, separator)
}

// scalar returns a column, or an expression of one that cannot fail.
func (g *generator) scalar(s source) term {
	t := pick(g.Rand, s.terms...)
	if g.chance(70) {
		return t
	}
	as := func(format string, d *domain) term { return term{fmt.Sprintf(format, t.sql), d} }
	choices := []term{as("(%s is null)", truths), as("case when %s is null then 0 else 1 end", counts)}
	switch t.family {
	case integers:
		choices = append(choices, as("(%s %% 3)", counts), as("(- %s)", t.domain), as("coalesce(%s, 0)", t.domain))
	case decimals:
		choices = append(choices, as("round(%s, 1)", prices), as("abs(%s)", t.domain))
	case floats:
		choices = append(choices, as("(%s * 2)", t.domain))
	case texts:
		choices = append(choices, as("lower(%s)", words), as("length(%s)", counts), as("(%s || 'x')", words),
			as(`(%s collate "C")`, words), as("(%s"+collatedICU+")", words), as("%s::varchar(1)", words))
	case instants:
		choices = append(choices, as("date_trunc('year', %s)", moments), as("%s::date", days))
	case booleans:
		choices = append(choices, as("(not %s)", truths), as("%s::int", counts))
	case enums, uuids:
		choices = append(choices, as("%s::text", words))
	case arrays:
		choices = append(choices, as("cardinality(%s)", counts), as("%s[1]", counts))
	}
	return pick(g.Rand, choices...)
}

// aggregate returns an aggregate, or an expression of some.
func (g *generator) aggregate(s source) term {
	t := g.scalar(s)
	filter := ""
	if g.chance(12) {
		filter = " filter (where " + g.comparison(pick(g.Rand, s.terms...)) + ")"
	}
	call := func(function string, d *domain) term { return term{function + t.sql + ")" + filter, d} }
	choices := []term{{"count(*)" + filter, counts}, call("count(", counts), call("count(distinct ", counts)}
	if t.family != booleans && t.family != uuids {
		choices = append(choices, call("min(", t.domain), call("max(", t.domain))
	}
	switch t.family {
	case integers, decimals:
		choices = append(choices, call("sum(", counts), call("avg(", prices))
	case floats, intervals:
		choices = append(choices, call("sum(", t.domain), call("avg(", t.domain))
	case booleans:
		choices = append(choices, call("bool_and(", truths), call("bool_or(", truths))
	}
	a := pick(g.Rand, choices...)
	if a.domain == counts && g.chance(20) {
		a.sql = fmt.Sprintf(g.pick("coalesce(%s, 0)", "(%s + count(*))", "(%s)::numeric", "(%s / 2)"), a.sql)
	}
	return a
}

func (g *generator) several(least, most int, next func() term) (terms []term) {
	for range least + g.IntN(most-least+1) {
		terms = append(terms, next())
	}
	return terms
}

func sqlOf(terms []term) (sql []string) {
	for _, t := range terms {
		sql = append(sql, t.sql)
	}
	return sql
}

// A selection is a SELECT without ORDER BY and LIMIT.
type selection struct {
	with, distinct, rest string
	columns              []term
	sortable             func() term // gives an expression that ORDER BY may use
	merges               bool        // one value stands for several equal ones
}

func (g *generator) selection() selection {
	s := factsAlone
	if g.chance(65) {
		s = pick(g.Rand, sampleSources...)
	}
	scalar, aggregate := func() term { return g.scalar(s) }, func() term { return g.aggregate(s) }
	q := selection{with: s.with, rest: " from " + s.from + g.where(s), sortable: scalar, merges: true}
	switch n := g.IntN(100); {
	case n < 35:
		q.columns, q.merges = g.several(1, 4, scalar), false
		if s.tenant != "" && g.chance(10) {
			last := "(select max(x.body) from remarks x where x.tenant = " + s.tenant + ")"
			q.columns = append(q.columns, term{last, words})
		}
	case n < 45:
		q.columns, q.distinct = g.several(1, 3, scalar), "distinct "
	case n < 65:
		q.columns, q.sortable = g.several(1, 4, aggregate), aggregate
	default:
		groups := g.several(1, 2, scalar)
		if s.tenant != "" && g.chance(15) {
			groups[0] = term{s.tenant, counts}
		}
		q.rest += clause(" group by ", sqlOf(groups), ", ")
		q.columns = slices.Concat(groups[pick(g.Rand, 0, 0, 0, 1):], g.several(1, 3, aggregate))
		q.sortable = func() term {
			if g.chance(50) {
				return pick(g.Rand, groups...)
			}
			return aggregate()
		}
		if g.chance(8) {
			q.distinct = "distinct "
		}
	}
	if q.merges && !strings.HasPrefix(q.distinct, "distinct") && g.chance(25) {
		q.rest += " having " + g.comparison(aggregate())
	}
	return q
}

// query returns a SELECT that the endpoint has to answer.
func (g *generator) query() sample {
	q := g.selection()
	var s sample
	columns := sqlOf(q.columns)
	var names []string
	for i, c := range q.columns {
		names = append(names, fmt.Sprint("c", i))
		s.anyScale = append(s.anyScale, q.merges && c.domain == anyScale)
		if g.chance(30) {
			columns[i] += " as " + names[i]
		}
	}
	var order, keys, keyNames, ranks []string
	for k := range pick(g.Rand, 0, 1, 1, 2, 3) {
		i := g.IntN(len(columns))
		key, written := q.columns[i].sql, g.pick(q.columns[i].sql, strconv.Itoa(i+1))
		if q.distinct == "" && g.chance(50) {
			key = q.sortable().sql
			written = key
		} else if columns[i] != key {
			written = names[i]
		}
		direction := g.pick("", "", " asc", " desc", " desc") + g.pick("", "", " nulls first", " nulls last")
		order, keys = append(order, written+direction), append(keys, key)
		keyNames, ranks = append(keyNames, fmt.Sprint("k", k)), append(ranks, fmt.Sprint("k", k, direction))
	}
	s.ranked = fmt.Sprintf("%sselect %s, dense_rank() over (%s) from (select %s%s%s) q (%s) order by %d",
		q.with, strings.Join(names, ", "), clause("order by ", ranks, ", "),
		q.distinct, strings.Join(append(sqlOf(q.columns), keys...), ", "), q.rest,
		strings.Join(slices.Concat(names, keyNames), ", "), len(names)+1)
	s.rankedArguments = len(g.arguments)
	bounds, offset := g.bounds()
	s.sql = q.with + "select " + q.distinct + strings.Join(columns, ", ") + q.rest +
		clause(" order by ", order, ", ") + bounds
	s.offset, s.arguments = offset, g.arguments
	return s
}

func (g *generator) bounds() (sql string, offset int) {
	limit := pick(g.Rand, 0, 1, 2, 3, 5, 10, 20, 500)
	switch n := g.IntN(100); {
	case n < 50:
	case n < 88:
		sql = " limit " + g.number(limit)
	case n < 92:
		sql = fmt.Sprintf(" fetch first %d rows only", limit)
	case n < 96 && g.parameters:
		sql = " limit " + g.parameter(argument{})
	default:
		sql = g.pick(" limit null", " limit all", " limit 2 + 2")
	}
	if g.chance(25) {
		offset = pick(g.Rand, 0, 1, 1, 2, 3, 7, 30, 190)
		sql += " offset " + g.number(offset)
	}
	return sql, offset
}

// fromTemplate replaces each {f} by a condition on "facts f", and each {t} by one on "tenants t". In a template,
// ORDER BY in capitals says that only one order is right.
func (g *generator) fromTemplate(templates []string) sample {
	sql := g.pick(templates...)
	for strings.Contains(sql, "{f}") {
		sql = strings.Replace(sql, "{f}", g.condition(factsAlone), 1)
	}
	for strings.Contains(sql, "{t}") {
		sql = strings.Replace(sql, "{t}", g.condition(joined("tenants t", "t.id", tenantTerms)), 1)
	}
	return sample{sql: sql, arguments: g.arguments, ordered: strings.Contains(sql, "ORDER BY")}
}
