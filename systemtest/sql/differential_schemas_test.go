package sql

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// Promise P10 for constraints, triggers, policies, defaults and migrations. Generated schemas and statements go to
// three shards and to one PostgreSQL. After each step the answer and all tables are the same, or the step got 0A000 and
// has changed nothing. Every other schema has only features that stay within a shard key, and nothing of it is refused.
// RINGSIDE_SEED chooses other schemas, and RINGSIDE_SQL_STEPS the number of steps in each.
func TestGeneratedSchemasAnswerAsOneServer(t *testing.T) {
	t.Parallel()
	if rig.Size(false, true) {
		rig.Busy(t)
	}
	c := start(t, plan{shards: 3, config: "invalidation: off", settings: map[string]string{"jit": "off"}})
	createSingleServer(c, "single")
	seed, tally := rig.Seed(t), map[string]int{}
	var schemas []*generatedSchema
	for i := range rig.Size(2, 12) {
		schemas = append(schemas, newGeneratedSchema(c, i, rand.New(rand.NewPCG(seed, uint64(i))), tally))
	}
	names := func(tables ...string) (all []string) {
		for _, g := range schemas {
			for _, table := range tables {
				all = append(all, g.name+"."+table)
			}
		}
		return all
	}
	c.First().MustRun(append([]string{"table", "shard", "--wait", "--by", "id"}, names("acct")...)...)
	c.First().MustRun(append([]string{"table", "shard", "--wait", "--by", "acct"}, names("item", "entry", "event")...)...)
	c.First().MustRun(append([]string{"table", "reference", "--wait"}, names("conf")...)...)

	share := watchPlainShare(c)
	for _, g := range schemas {
		g.fill()
		for range numberFromEnvironment(t, "RINGSIDE_SQL_STEPS", rig.Size[uint64](60, 150)) {
			if !g.step() {
				break
			}
		}
	}
	share.report()
	for _, kind := range slices.Sorted(maps.Keys(tally)) {
		t.Logf("%s: %d", kind, tally[kind])
	}

	c.First().MustRun("move", "start", "--wait", "--vnodes", "0-65535", "--to", "s1")
	for _, g := range schemas {
		home := g.connect(c.direct(0, "app"))
		if got, want := g.contents(home), g.contents(g.single); got != want && !g.failed {
			t.Errorf("after the move back to one shard, schema %s has\n%s\nwant\n%s", g.name, got, want)
		}
	}
}

// generatedSchema is one schema, with its history.
type generatedSchema struct {
	*cluster
	random           *rand.Rand
	name             string
	local            bool // it gets localFeatures only
	endpoint, single *client
	lastID           int
	history          []string
	tally            map[string]int
	failed           bool
}

func newGeneratedSchema(c *cluster, number int, random *rand.Rand, tally map[string]int) *generatedSchema {
	g := &generatedSchema{
		cluster: c, random: random, name: fmt.Sprint("g", number), local: number%2 == 0, lastID: 100, tally: tally,
	}
	g.endpoint, g.single = g.connect(c.endpoint()), g.connect(singleServer(c, "single"))
	sql := "create schema {schema}; grant usage on schema {schema} to other;" + generatedTables
	g.everywhere(strings.ReplaceAll(sql, "{schema}", g.name))
	return g
}

func (g *generatedSchema) connect(dsn string) *client {
	return connect(g.cluster, dsn+"&search_path="+g.name)
}

// everywhere runs DDL on the single server and, if it succeeds there, directly on each shard.
func (g *generatedSchema) everywhere(sql string) {
	if _, err := g.single.try(sql); err != nil {
		return
	}
	g.history = append(g.history, "-- directly:\n"+sql)
	for shard := range g.shards {
		direct := g.connect(g.direct(shard, "app"))
		direct.exec(sql)
		direct.close()
	}
}

// fill gives the schema its rows, and then features that the port has not been able to refuse.
func (g *generatedSchema) fill() {
	g.endpoint.exec(generatedRows)
	g.single.exec(generatedRows)
	for range 4 {
		if g.local {
			g.run("migration", pick(g.random, localFeatures...))
		} else {
			g.everywhere(pick(g.random, foreignFeatures...))
		}
	}
	g.endpoint.exec("do $$ begin end $$") // the sidecar reads the catalogs after it, since it may have run DDL
}

// step reports false after a fault, since the two sides may differ from then on.
func (g *generatedSchema) step() bool {
	switch n := g.random.IntN(100); {
	case n < 14:
		g.run("migration", pick(g.random, localFeatures...))
	case n < 28 && !g.local:
		g.run("migration", pick(g.random, slices.Concat(foreignFeatures, foreignMigrations, foreignMigrations)...))
	case n < 40 && !g.local:
		g.run("statement", pick(g.random, foreignQueries...))
	case n < 50:
		g.run("statement", pick(g.random, generatedWrites...)+";"+pick(g.random, generatedWrites...))
	case n < 65:
		g.run("statement", "set local role other;"+pick(g.random, generatedWrites...))
	default:
		g.run("statement", pick(g.random, generatedWrites...))
	}
	return !g.failed
}

var placeholders = regexp.MustCompile(`\{(k|n|id|mail|t)\}`)

func (g *generatedSchema) draw(placeholder string) string {
	switch placeholder {
	case "{k}":
		return strconv.Itoa(1 + g.random.IntN(13))
	case "{n}":
		return strconv.Itoa(g.random.IntN(10))
	case "{id}":
		g.lastID++
		return strconv.Itoa(g.lastID)
	case "{t}":
		return pick(g.random, "acct", "item")
	}
	return pick(g.random, "a", "A", "b") + strconv.Itoa(1+g.random.IntN(14))
}

var twoRows = regexp.MustCompile(`values (\([^()]*\)), (\([^()]*\))`)

func (g *generatedSchema) run(kind, template string) {
	if g.failed {
		return
	}
	sql := placeholders.ReplaceAllStringFunc(template, g.draw)
	extended := !strings.Contains(sql, ";") && g.random.IntN(2) == 0
	got, err := g.answer(g.endpoint, sql, extended)
	outcome := "answered"
	switch state := sqlState(err); {
	case state == "0A000" && g.local:
		g.fail(sql, "it was refused: %v", err)
	case state == "0A000":
		outcome = "refused"
	default:
		want, wantErr := g.answer(g.single, sql, extended)
		failDifferently := err != nil && wantErr != nil && state != sqlState(wantErr)
		if failDifferently && twoRows.MatchString(sql) {
			// One row may break a policy, and the other a constraint. The server reports only the first.
			_, swappedErr := g.answer(g.single, twoRows.ReplaceAllString(sql, "values $2, $1"), extended)
			if sqlState(swappedErr) == state {
				wantErr = swappedErr
			}
		}
		// Of several violated constraints, the order of the rows decides which one is reported.
		bothViolate := strings.HasPrefix(state, "23") && strings.HasPrefix(sqlState(wantErr), "23")
		if state != sqlState(wantErr) && !bothViolate || err == nil && got != want {
			g.fail(sql, "got %q and %v, want %q and %v", got, err, want, wantErr)
		} else if err != nil {
			outcome = "failed alike"
		}
	}
	g.history = append(g.history, "-- "+outcome+":\n"+sql)
	features := map[bool]string{true: "local", false: "any"}[g.local]
	g.tally[fmt.Sprintf("%ss in schemas with %s features, %s", kind, features, outcome)]++
	if got, want := g.contents(g.endpoint), g.contents(g.single); got != want && !g.failed {
		g.fail(sql, "the tables have\n%s\nwant\n%s", got, want)
	}
}

// answer returns the tag and the sorted rows of each statement.
func (g *generatedSchema) answer(c *client, sql string, extended bool) (string, error) {
	var lines []string
	add := func(tag string, rows [][][]byte) {
		var texts []string
		for _, row := range rows {
			texts = append(texts, rowText(row))
		}
		slices.Sort(texts)
		lines = append(append(lines, tag), texts...)
	}
	if extended {
		result := c.PgConn().ExecParams(g.Context(), sql, nil, nil, nil, nil).Read()
		add(result.CommandTag.String(), result.Rows)
		return strings.Join(lines, "\n"), result.Err
	}
	results, err := c.PgConn().Exec(g.Context(), sql).ReadAll()
	for _, result := range results {
		add(result.CommandTag.String(), result.Rows)
	}
	return strings.Join(lines, "\n"), err
}

// contents returns all rows of all tables, and the number of those of sharded tables that are found by their key.
func (g *generatedSchema) contents(c *client) string {
	var all []string
	tables := c.exec(`select relname from pg_class where relnamespace = current_schema()::regnamespace
		and relkind in ('r', 'p') and not relispartition order by 1`)
	for table := range strings.FieldsSeq(tables) {
		var rows []string
		numbers := map[string]bool{}
		for line := range strings.Lines(c.exec("select to_jsonb(t) - 'no', to_jsonb(t) -> 'no' from " + table + " t")) {
			row, number, _ := strings.Cut(strings.TrimSpace(line), "|")
			rows, numbers[number] = append(rows, row), true
		}
		slices.Sort(rows)
		all = append(all, fmt.Sprintf("%s, %d numbers: %s", table, len(numbers), strings.Join(rows, " ")))
	}
	key := 1 + len(g.history)%13
	for _, table := range []string{"item", "entry", "event"} {
		all = append(all, c.exec(fmt.Sprintf("select '%s', %d, count(*) from %[1]s where acct = %[2]d", table, key)))
	}
	return strings.Join(all, "\n")
}

func (g *generatedSchema) fail(sql, format string, args ...any) {
	g.failed = true
	g.Errorf("schema %s: %s\n%s\nafter:\n%s", g.name, sql, fmt.Sprintf(format, args...), strings.Join(g.history[1:], "\n"))
}
