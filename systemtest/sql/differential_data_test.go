package sql

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
)

// A family is a set of types that take the same operators and aggregates.
type family int

const (
	integers family = iota
	decimals
	floats
	texts
	instants
	intervals
	booleans
	enums
	arrays
	uuids
)

// A domain is a type with the values that the rows and the conditions use. They are few, so that ties are common.
type domain struct {
	family family
	typ    string
	values []string
}

func valuesOf(f family, typ, values string) *domain {
	return &domain{f, typ, strings.Split(values, "|")}
}

const (
	tenantCount = 40
	factCount   = 200
	collatedICU = ` collate "en-x-icu"`
)

var (
	smallInts = valuesOf(integers, "int2", "-32000|-1|0|1|2|3|7|32000")
	plainInts = valuesOf(integers, "int4", "-2000000000|-10|-9|0|1|2|9|10|100|2000000000")
	// The sums of these overflow int8, and two of them are one float8.
	bigInts = valuesOf(integers, "int8", "-5|0|3|4294967296|9007199254740992|9007199254740993|4000000000000000000")
	counts  = valuesOf(integers, "int4", "0|1|2|3|4|5")
	// Some of these are equal, and differ in their scale.
	anyScale = valuesOf(decimals, "numeric", "-2.5|0|0.00|1|1.0|1.00|0.333333333333333333333|9.5|10|10.000|1e20")
	prices   = valuesOf(decimals, "numeric(8,2)", "-0.01|0|0.10|2|9.99|10|1234.56")
	// The sums of these are exact in any order.
	reals      = valuesOf(floats, "float4", "-8.5|-0.25|0|0.5|1|2.75|10|1024")
	doubles    = valuesOf(floats, "float8", "-1000000.125|-1|0|0.0625|1.5|9|10|4294967296.5")
	nonNumbers = valuesOf(floats, "float8", "-Infinity|-1|0|2|Infinity|NaN")
	words      = valuesOf(texts, "text", `|a|A|B|b|_c|é|e|Z|z|ab|a b|10|9|it's|x,"y"\|ß|日本`)
	moments    = valuesOf(instants, "timestamptz", "-infinity|1999-12-31 23:59:59.999999+00|2024-03-10 01:30:00-08|"+
		"2024-03-10 12:00:00+09|2024-11-03 01:30:00-07|2024-11-03 01:15:00-08|12024-01-01 00:00:00+00|infinity")
	clockTimes = valuesOf(instants, "timestamp",
		"0044-03-15 12:00:00 BC|1970-01-01|2000-01-01 00:00:00.5|2000-01-01 00:00:00.25|2024-02-29 23:00:00")
	days  = valuesOf(instants, "date", "0001-01-01 BC|1999-12-31|2000-01-01|2024-02-29|2024-12-01|10000-01-01")
	spans = valuesOf(intervals, "interval",
		"-1 day +2 hours|0|0.000001 sec|23 hours|1 day|25 hours|29 days|1 mon|31 days|1 year")
	truths = valuesOf(booleans, "bool", "t|f")
	moods  = valuesOf(enums, "mood", "sad|ok|happy|ecstatic") // not in the order of the alphabet
	lists  = valuesOf(arrays, "int4[]", "{}|{1}|{1,2}|{1,NULL}|{2}|{10}|{9,9}|{{1,2},{3,4}}|[0:1]={1,2}")
	tokens = valuesOf(uuids, "uuid", "00000000-0000-0000-0000-000000000001|7fffffff-ffff-4fff-8fff-ffffffffffff|"+
		"80000000-0000-4000-8000-000000000000|"+
		"a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11|ffffffff-ffff-ffff-ffff-ffffffffffff")
)

// A field is a column that may be NULL.
type field struct {
	name string
	*domain
	collation string
}

// A sampleTable is a table of the differential test. Its first columns are given by keys, the others by chance.
type sampleTable struct {
	name     string
	keys     string // their definitions, with the primary key
	fields   []field
	more     string // the end of CREATE TABLE
	shardKey string // empty for a reference table
	rows     int
	keysOf   func(row int) string // counted from 1
}

// tenantOf gives a few tenants many rows, and the last ones none.
func tenantOf(row int) int { return 1 + row*row%97%(tenantCount-5) }

var (
	tenantsTable = sampleTable{
		name: "tenants", keys: "id int primary key", shardKey: "id", rows: tenantCount, keysOf: strconv.Itoa,
		fields: []field{{"name", words, collatedICU}, {"tier", moods, ""}, {"since", days, ""}, {"home", counts, ""}},
	}
	factsTable = sampleTable{
		name: "facts", keys: "tenant int, id int8, primary key (tenant, id)", shardKey: "tenant", rows: factCount,
		keysOf: func(row int) string { return fmt.Sprintf("%d, %d", tenantOf(row), row) },
		fields: []field{
			{"i2", smallInts, ""}, {"i4", plainInts, ""}, {"i8", bigInts, ""}, {"n", anyScale, ""},
			{"f4", reals, ""}, {"f8", doubles, ""}, {"odd", nonNumbers, ""}, {"c", words, ` collate "C"`},
			{"icu", words, collatedICU}, {"s", words, ""}, {"at", moments, ""}, {"ts", clockTimes, ""},
			{"span", spans, ""}, {"ok", truths, ""}, {"mood", moods, ""}, {"list", lists, ""}, {"token", tokens, ""},
			{"price", prices, ""}, {"region", counts, ""}, {"hits", counts, ""},
		},
	}
	// The third shard starts without any remarks.
	remarksTable = sampleTable{
		name: "remarks", keys: "tenant int, id int, fact int8, primary key (tenant, id)", shardKey: "tenant", rows: 120,
		keysOf: func(row int) string { return fmt.Sprintf("%d, %d, %d", tenantOf(row/2+1), row, row/2+1) },
		fields: []field{
			{"stars", counts, ""}, {"body", words, collatedICU}, {"cost", anyScale, ""}, {"seen", truths, ""},
		},
		more: ` partition by range (id);
			create table early_remarks partition of remarks for values from (0) to (50);
			create table late_remarks partition of remarks default`,
	}
	vacantTable = sampleTable{
		name: "vacant", keys: "tenant int primary key", shardKey: "tenant",
		fields: []field{{"v", plainInts, ""}, {"w", anyScale, ""}, {"x", doubles, ""}, {"y", truths, ""}},
	}
	labelsTable = sampleTable{
		name: "labels", keys: "code varchar(10) primary key", shardKey: "code", rows: 30,
		keysOf: func(row int) string { return fmt.Sprintf("'%c%d'", "aB_Z"[row%4], row) },
		fields: []field{{"weight", plainInts, ""}, {"title", words, collatedICU}, {"wait", spans, ""}},
	}
	regionsTable = sampleTable{
		name: "regions", keys: "id int primary key", rows: 4, keysOf: strconv.Itoa, // so 0 and 5 name no region
		fields: []field{{"label", words, collatedICU}, {"rate", prices, ""}, {"open", truths, ""}},
	}
	sampleTables = []sampleTable{tenantsTable, factsTable, remarksTable, vacantTable, labelsTable, regionsTable}
)

const sampleViews = `
create view good_facts as select * from facts where ok;
create view good_recent_facts as select tenant, id, icu, n, i4 from good_facts where at > '2000-01-01 00:00+00';
create view named_facts as
	select f.tenant, f.id, t.name, g.label, f.price, f.mood
	from facts f join tenants t on t.id = f.tenant left join regions g on g.id = f.region;
create view tenant_totals as select tenant, count(*) as facts, sum(price) as total from facts group by tenant;
create view mood_totals as
	select mood, count(*) as facts, avg(price) as mean, max(icu) as last from facts group by mood;
create view top_facts as select tenant, id, i4, icu from facts order by i4 desc nulls last, id limit 25`

// sampleSchema returns the definitions of the tables and the views.
func sampleSchema() string {
	var b strings.Builder
	b.WriteString("create type mood as enum ('" + strings.Join(moods.values, "', '") + "');")
	for _, table := range sampleTables {
		fmt.Fprintf(&b, "create table %s (%s", table.name, table.keys)
		for _, f := range table.fields {
			fmt.Fprintf(&b, ", %s %s%s", f.name, f.typ, f.collation)
		}
		fmt.Fprintf(&b, ")%s;", table.more)
	}
	return b.String() + sampleViews
}

// insert returns the statement that adds those of the table's rows that meet a condition. They are always the same.
func (table sampleTable) insert(condition string) string {
	random := rand.New(rand.NewPCG(1, uint64(table.rows)))
	rows := []string{"null::" + table.name} // an empty list would have no type
	for row := 1; row <= table.rows; row++ {
		values := []string{table.keysOf(row)}
		for _, f := range table.fields {
			value := "null"
			if random.IntN(6) > 0 {
				value = quoted(pick(random, f.values...))
			}
			values = append(values, value)
		}
		rows = append(rows, fmt.Sprintf("row(%s)::%s", strings.Join(values, ", "), table.name))
	}
	return fmt.Sprintf("insert into %s select * from unnest((array[%s])[2:]) where %s",
		table.name, strings.Join(rows, ", "), condition)
}

func quoted(value string) string { return "'" + strings.ReplaceAll(value, "'", "''") + "'" }

// ownedHere is the condition, for a superuser on a shard, that the shard owns a key.
func ownedHere(key string) string {
	return "(select state from ringside.ownership where vnode = ringside.vnode(" + key + "::text)) = 'owned'"
}
