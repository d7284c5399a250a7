package sql

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// Promise P3 for results that depend on the tokens of values. The tables have a few rows with a few values, and queries
// run again after each write, so a token that a reader or a writer leaves out soon gives an answer that one PostgreSQL
// does not. RINGSIDE_SEED chooses other statements, and RINGSIDE_SQL_QUERIES the number of generated queries.
func TestKeyedResultsAnswerAsOneServer(t *testing.T) {
	t.Parallel()
	seed := rig.Seed(t)
	queries := int(numberFromEnvironment(t, "RINGSIDE_SQL_QUERIES", rig.Size[uint64](120, 3000)))
	for name, shards := range map[string]int{"one shard": 1, "three shards": 3} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newKeyedDifferential(t, shards, seed<<2+uint64(shards))
			defer watchPlainShare(d.cluster).wantBothWays()
			for _, table := range rig.Size([]likeTable{exactTables[shards], pick(d.random, looseTables...)}, likeTables) {
				d.trySpellings(table)
			}
			d.trySettings(exactTables[shards].name)
			templates := slices.Repeat(likeQueries, queries/len(likeQueries)+1)[:queries]
			for some := range slices.Chunk(templates, 15) {
				d.tryWrites(some)
			}
			d.Logf("%d of %d queries were narrowed, and %d of those hit after a write of other values",
				d.narrowed, queries, d.outlasted)
			if 4*d.narrowed < queries || 4*d.outlasted < d.narrowed {
				d.Error("want a quarter of each")
			}
		})
	}
}

var likeTables = slices.Concat(exactTables, looseTables)

// A keyedDifferential compares statements on the likeTables.
type keyedDifferential struct {
	*cachedDifferential
	version int // the last v
	// narrowed counts the generated queries that use a keyed column, and outlasted their hits after unrelated writes.
	narrowed, outlasted int
}

func newKeyedDifferential(t *testing.T, shards int, seed uint64) *keyedDifferential {
	schema := likeTypes
	for _, table := range likeTables {
		schema += table.definition()
	}
	schema += likeTriggers
	c := start(t, plan{
		sidecars: 2, shards: shards, schema: schema, sharded: map[string]string{"spread": "id"},
		config: "invalidation: off\nverify_rate: 0",
		// With statistics, ringside would stop keying columns that have so few values.
		settings: map[string]string{"jit": "off", "autovacuum": "off"},
	})
	createSingleServer(c, "single").exec(schema)
	c.First().MustRun("table", "reference", "copied", "--wait")
	c.First().MustRun("table", "cache", "--all", "--wait")
	d := &keyedDifferential{cachedDifferential: newMirrors(c, seed)}
	var keys []tableKey
	for _, table := range likeTables {
		keys = append(keys, tableKey{table.name, "k,name,ref,token", "token = " + quoted(someToken)})
	}
	d.key(keys)
	return d
}

// newVersion leaves room for the ids that statements add.
func (d *keyedDifferential) newVersion() int {
	d.version += 100
	return d.version
}

// refill gives tables their first rows again, which have each of likeValues.
func (d *keyedDifferential) refill(tables ...string) {
	for _, table := range append([]string{"parents"}, tables...) {
		var rows []string
		for i := range likeRows {
			row := "("
			for _, column := range []string{"id", "k", "ref", "name", "token"} {
				row += likeValues[column][i%len(likeValues[column])] + ", "
			}
			rows = append(rows, fmt.Sprint(row, d.newVersion(), ")"))
		}
		d.change(strings.NewReplacer("{t}", table, "{row}", strings.Join(rows, ", ")).Replace(likeUpsert))
	}
}

// read compares the answer to each query once, through either sidecar.
func (d *keyedDifferential) read(queries []trialStep) {
	for _, query := range queries {
		d.compare(d.readers[0], d.random.Int(), query)
	}
}

// spelledQueries adds a second value to each condition. So the query has a token even if a sidecar believes that no
// row can meet the condition.
func (d *keyedDifferential) spelledQueries(table, column string, spellings []spelling) (queries []trialStep) {
	for _, s := range spellings {
		sql := "select v from " + table + " where " + strings.ReplaceAll(s.condition+" or @ = ", "@", column) +
			absentValues[column]
		query := trialStep{sample: sample{sql: sql, arguments: s.arguments, exotic: len(d.shards) > 1}}
		query.extended = s.arguments != nil
		queries = append(queries, query)
		if query.extended { // the sidecar then hears the parameter's type from the server
			query.named, query.sql = true, sql+" and true"
			queries = append(queries, query)
		}
	}
	return queries
}

// writeEachRow runs queries before and after a write of each row, and returns their hits.
func (d *keyedDifferential) writeEachRow(table string, queries []trialStep) (hits int) {
	d.refill(table)
	d.read(queries)
	before := d.hits(resultHitsMetric)
	for _, id := range likeValues["id"] {
		d.change(fmt.Sprintf("update %s set v = %d where id = %s", table, d.newVersion(), id))
		d.read(queries)
	}
	return d.hits(resultHitsMetric) - before
}

// trySpellings tries every spelling of a condition on a table.
func (d *keyedDifferential) trySpellings(table likeTable) {
	var queries []trialStep
	for _, column := range []string{"k", "ref", "name", "token"} {
		queries = append(queries, d.spelledQueries(table.name, column, spellingsOf[column])...)
	}
	hits, runs := d.writeEachRow(table.name, queries), likeRows*len(queries)
	d.Logf("%s: %d hits in %d runs that followed a write", table.name, hits, runs)
	if hits == 0 || slices.Contains(exactTables, table) && 5*hits < runs {
		d.Error("want some, and a fifth where all columns can be keyed")
	}
}

func (d *keyedDifferential) trySettings(table string) {
	for _, under := range spellingsUnder {
		d.set(d.readers[0], "set "+under.setting)
		d.writeEachRow(table, d.spelledQueries(table, "name", under.spellings))
		d.set(d.readers[0], "reset all")
	}
}

// generate makes a statement on two tables, in either order.
func (d *keyedDifferential) generate(template string, tables [2]string, first int) trialStep {
	how := d.anyDelivery()
	g := &likeGenerator{
		generator: generator{Rand: d.random, parameters: how.extended},
		t:         tables[first], u: tables[1-first], subqueries: 2, newVersion: d.newVersion,
	}
	g.column = g.anyColumn()
	sql := g.expand(template)
	return trialStep{sample{sql: sql, arguments: g.arguments, exotic: len(d.shards) > 1}, how}
}

// tryWrites makes queries on two tables, and runs them after each of some generated writes.
func (d *keyedDifferential) tryWrites(templates []string) {
	tables := [2]string{pick(d.random, exactTables...).name, pick(d.random, likeTables...).name}
	if d.random.IntN(4) == 0 { // writes of the first reach the second
		tables = pick(d.random, [2]string{"parents", "children"}, [2]string{"wrapped", "parts"})
	}
	d.refill(tables[:]...)
	d.awaitHits()
	var queries []trialStep
	for _, template := range templates {
		queries = append(queries, d.generate(template, tables, d.random.IntN(2)))
	}
	d.read(queries)
	d.countOutlasting(queries, tables)
	for range 14 {
		d.write(pick(d.random, likeWrites...), tables)
		d.read(queries)
	}
	d.write(pick(d.random, likeBulkWrites...), tables)
	d.read(queries)
}

// write may fail, if it does so on the single server too.
func (d *keyedDifferential) write(template string, tables [2]string) {
	var steps trial
	first := d.random.IntN(2)
	d.last = ""
	for statement := range strings.SplitSeq(template, "; ") {
		step := d.generate(statement, tables, first)
		steps = append(steps, step)
		d.last += fmt.Sprint(step.sql, step.arguments, "; ")
	}
	if code := d.compare(d.owner, d.random.Int(), steps...); code != "" {
		d.tally["writes that ended with "+code]++
	}
}

// countOutlasting writes values that no query names to both tables. Without keyed columns, no result outlasts that.
func (d *keyedDifferential) countOutlasting(queries []trialStep, tables [2]string) {
	narrowed := slices.DeleteFunc(slices.Clone(queries), func(query trialStep) bool { return !d.isNarrowed(0, query) })
	d.read(narrowed)
	for _, table := range tables {
		d.change("insert into " + table + " (id, k, name) values (99, 99, 'z')")
		d.change("delete from " + table + " where id = 99")
	}
	before := d.hits(resultHitsMetric)
	d.read(narrowed)
	d.narrowed += len(narrowed)
	d.outlasted += d.hits(resultHitsMetric) - before
	d.read(queries)
}
