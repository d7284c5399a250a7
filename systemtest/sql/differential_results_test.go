package sql

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgtype"

	"ringside/internal/enrolment"
	"ringside/internal/rig"
	"ringside/systemtest/internal/keying"
)

// Promises P3 and P10 for cached results. Every table is enrolled, each query runs three times through two sidecars,
// and between its runs the data, the schema, the rights and the settings change. Every answer and every refusal must be
// that of one PostgreSQL. No sidecar follows the log, which would hide a token that a commit has left.
// RINGSIDE_SEED chooses other statements, and RINGSIDE_SQL_QUERIES the number of random changes.
func TestCachedResultsAnswerAsOneServer(t *testing.T) {
	t.Parallel()
	seed := rig.Seed(t)
	rounds := numberFromEnvironment(t, "RINGSIDE_SQL_QUERIES", rig.Size[uint64](15, 400))
	// Each cluster of the short run has a part of the scripts.
	parts := rig.Size(2, 1)
	for i, layout := range []struct {
		name   string
		shards int
		flags  []string
		keys   []tableKey
	}{
		{"one shard, keyed", 1, nil, sampleKeys}, {"three shards", 3, nil, nil},
		{"one shard", 1, nil, nil}, {"three shards, keyed", 3, nil, sampleKeys},
		{"three shards, near", 3, []string{"--near", "20ms"}, nil},
	} {
		t.Run(layout.name, func(t *testing.T) {
			if i >= 2 {
				rig.Soak(t)
			}
			t.Parallel()
			c := start(t, plan{sidecars: 2, shards: layout.shards, config: "invalidation: off",
				settings: map[string]string{"jit": "off"}})
			d := newCachedDifferential(c, seed, layout.flags)
			if layout.keys != nil {
				d.key(layout.keys)
			}
			defer watchPlainShare(c).report()
			for n, script := range changeScripts {
				if n%parts == i%parts {
					d.play(script)
				}
			}
			d.playLocals(rig.Size(40, 400))
			d.playSettings(rig.Size(30, 400))
			for range rounds {
				d.changeAtRandom()
			}
			d.wantHits(layout.flags != nil)
		})
	}
}

// A mirroredClient has a session on each sidecar and one on the single server, all with the same role and settings.
type mirroredClient struct {
	name     string
	sidecars []*respondent
	single   *respondent
}

// A cachedDifferential repeats queries, so that it meets their results in the cache.
type cachedDifferential struct {
	*differential
	random *rand.Rand
	// owner makes the changes. Of the readers, the first keeps its settings, and the last has few rights.
	owner   mirroredClient
	readers [3]mirroredClient
	known   []trialStep // generated queries that have run
	last    string      // the latest change
	// runs counts the statements of repeat that the single server has answered, and canaries the hits of awaitHits.
	runs, canaries int
}

// newMirrors connects the clients. The single server must have its types.
func newMirrors(c *cluster, seed uint64) *cachedDifferential {
	d := &cachedDifferential{differential: newDifferential(c, seed), random: rand.New(rand.NewPCG(seed, 0))}
	mirror := func(name, user string) mirroredClient {
		single := singleServerAs(c, user, "single")
		m := mirroredClient{name: name, single: newRespondent(c, single, single)}
		for _, s := range c.Sidecars {
			m.sidecars = append(m.sidecars, newRespondent(c, dsn(s.Postgres, user, "app"), c.direct(0, "app")))
		}
		return m
	}
	d.owner = mirror("the owner", "app")
	d.readers = [...]mirroredClient{mirror("app", "app"), mirror("app with settings", "app"), mirror("other", "other")}
	return d
}

func newCachedDifferential(c *cluster, seed uint64, flags []string) *cachedDifferential {
	loadSamples(c)
	for shard := range c.shards {
		c.admin(shard, "create role readers; grant readers to app with admin option")
	}
	d := newMirrors(c, seed)
	for sql := range strings.SplitSeq(changingSchema, ";\n") {
		d.change(sql)
	}
	c.First().MustRun(append([]string{"table", "cache", "--all", "--wait"}, flags...)...)
	d.awaitHits()
	return d
}

// A tableKey has the keyed columns of a table, and a condition that one of them narrows.
type tableKey struct {
	table     string
	columns   enrolment.Columns
	condition string
}

// key returns when both sidecars use the keyed columns.
func (d *cachedDifferential) key(keys []tableKey) {
	d.Helper()
	keyings := map[string]enrolment.Keying{}
	for _, key := range keys {
		name := key.table
		if !strings.Contains(name, ".") {
			name = "public." + name
		}
		keyings[name] = enrolment.Keying{Columns: key.columns}
	}
	keying.Set(d, d.Plan.Catalog, keyings)
	for _, key := range keys {
		query := trialStep{sample: sample{sql: "select * from " + key.table + " where " + key.condition}}
		for i, s := range d.Sidecars {
			rig.Await(d, s.Name+" narrows "+query.sql, func() bool { return d.isNarrowed(i, query) })
		}
	}
	d.awaitHits()
}

// isNarrowed reports whether a sidecar says that it caches a query by a keyed column.
func (d *cachedDifferential) isNarrowed(sidecar int, query trialStep) bool {
	query.sql = "explain (route) " + query.sql
	route := d.owner.sidecars[sidecar].answer(query.sample, delivery{extended: query.extended})
	return strings.Contains(strings.Join(route.rows, "\n"), "its result is cached, by ")
}

func (d *cachedDifferential) anyDelivery() delivery {
	if d.random.IntN(3) == 0 {
		return delivery{}
	}
	format := pick[int16](d.random, pgtype.TextFormatCode, pgtype.TextFormatCode, pgtype.BinaryFormatCode)
	return delivery{extended: true, named: d.random.IntN(2) == 0, format: format}
}

// mustRun fails unless a statement succeeds in each of the sessions.
func (d *cachedDifferential) mustRun(sql string, sessions ...*respondent) {
	d.Helper()
	d.last = sql
	how := d.anyDelivery()
	how.extended = how.extended && !strings.Contains(sql, "; ")
	for _, session := range sessions {
		if got := session.answer(sample{sql: sql}, how); got.code != "" {
			d.Fatalf("%s: %s %s", sql, got.code, got.message)
		}
	}
}

// change runs a statement as the owner, through either sidecar. The single server shares its roles with the home shard.
func (d *cachedDifferential) change(sql string) {
	d.Helper()
	sessions := []*respondent{pick(d.random, d.owner.sidecars...), d.owner.single}
	if strings.HasPrefix(sql, "grant readers") || strings.HasPrefix(sql, "revoke readers") {
		sessions = sessions[:1]
	}
	d.mustRun(sql, sessions...)
}

// set changes a setting of a client.
func (d *cachedDifferential) set(m mirroredClient, sql string) {
	d.Helper()
	d.mustRun(sql, append([]*respondent{m.single}, m.sidecars...)...)
}

// compare runs a trial through one sidecar, and returns the SQLSTATE with which it has ended, if any.
func (d *cachedDifferential) compare(m mirroredClient, sidecar int, steps ...trialStep) string {
	d.trials++
	d.endpoint, d.single = m.sidecars[sidecar%len(m.sidecars)], m.single
	before := map[string]int{}
	for verdict, trials := range d.faults {
		before[verdict] = len(trials)
	}
	code := d.run(steps)
	for verdict, trials := range d.faults {
		if len(trials) > before[verdict] {
			trials[len(trials)-1] += fmt.Sprintf(" as %s, after: %s", m.name, d.last)
		}
	}
	return code
}

// repeat runs a query three times, through the sidecars in turn.
func (d *cachedDifferential) repeat(m mirroredClient, query trialStep) {
	// Across shards, a view is refused to a role that cannot read its tables.
	query.exotic = query.exotic || len(d.shards) > 1 && m.name != d.readers[0].name
	first := d.random.IntN(len(m.sidecars))
	for run := range 3 {
		if d.compare(m, first+run, query) == "" {
			d.runs++
		}
	}
}

func (d *cachedDifferential) hits(metric string) (n int) {
	for _, s := range d.Sidecars {
		n += int(s.Metric(metric))
	}
	return n
}

const resultHitsMetric = "ringside_sql_result_hits_total"

// awaitHits returns when both sidecars serve results. After DDL they first read the catalogs again.
func (d *cachedDifferential) awaitHits() {
	d.Helper()
	for i, s := range d.Sidecars {
		before := s.Metric(resultHitsMetric)
		rig.Await(d, s.Name+" serves results after "+d.last, func() bool {
			d.owner.sidecars[i].query("select count(*) from canary")
			hits := int(s.Metric(resultHitsMetric) - before)
			d.canaries += hits
			return hits > 0
		})
	}
}

// play runs a script's queries as every reader, before its first step and after each. They run once at once, while the
// results from before the step are in the cache, and three times when the sidecars are ready to cache new ones.
func (d *cachedDifferential) play(script changeScript) {
	var queries []trialStep
	for _, sql := range script.queries {
		queries = append(queries, trialStep{sample{sql: sql}, d.anyDelivery()})
	}
	fill := func() {
		d.awaitHits()
		for _, query := range queries {
			for _, m := range d.readers {
				d.repeat(m, query)
			}
		}
	}
	fill()
	for _, sql := range script.steps {
		if script.settings {
			d.set(d.readers[1], sql)
		} else {
			d.change(sql)
			for _, query := range queries {
				query.exotic = len(d.shards) > 1
				if d.compare(pick(d.random, d.readers[0], d.readers[2], d.readers[2]), d.random.Int(), query) == "" {
					d.runs++
				}
			}
		}
		fill()
	}
}

// someQuery returns a new generated query, or one of the last few.
func (d *cachedDifferential) someQuery() trialStep {
	const remembered = 8
	if len(d.known) > 0 && d.random.IntN(3) > 0 {
		return pick(d.random, d.known[max(0, len(d.known)-remembered):]...)
	}
	how := d.anyDelivery()
	g := &generator{Rand: d.random, parameters: how.extended}
	query := trialStep{delivery: how}
	switch n := d.random.IntN(100); {
	case n < 15:
		query.sample = g.fromTemplate(answeredQueries)
	case n < 30:
		query.sample = g.fromTemplate(exoticQueries)
		query.exotic = true
	default:
		query.sample = g.query()
	}
	d.known = append(d.known, query)
	return query
}

// changeAtRandom makes one change between the runs of some generated queries.
func (d *cachedDifferential) changeAtRandom() {
	plain := func(sql string) trialStep { return trialStep{sample: sample{sql: sql}} }
	write := func(templates []string) trialStep {
		step := trialStep{sample: (&generator{Rand: d.random}).fromTemplate(templates)}
		step.writes, d.last = true, step.sql
		return step
	}
	queries, m := []trialStep{d.someQuery(), d.someQuery()}, pick(d.random, d.readers[:]...)
	repeatAll := func() {
		for _, query := range queries {
			d.repeat(m, query)
		}
	}
	repeatAll()
	switch n, sidecar := d.random.IntN(100), d.random.Int(); {
	case n < 40:
		d.compare(d.owner, sidecar, write(lastingWrites))
	case n < 55: // the transaction must see its own rows, and nobody else
		d.repeat(d.owner, queries[0])
		d.compare(d.owner, sidecar, plain("begin"), write(undoneWrites), queries[0], plain("rollback"))
		m = d.readers[0]
	case n < 65:
		d.last = pick(d.random, "begin", "begin isolation level repeatable read", "begin; set local timezone = 'Asia/Tokyo'")
		d.repeat(d.owner, queries[0])
		d.compare(d.owner, sidecar, plain(d.last), queries[0], plain("commit"))
		m = d.readers[0]
	case n < 85:
		d.set(pick(d.random, d.readers[1:]...), pick(d.random, changingSettings...))
	default:
		m = d.readers[2]
		repeatAll()
		tables := pick(d.random, "facts", "tenants, remarks", "regions, labels", "good_facts, named_facts")
		d.change("revoke select on " + tables + " from other")
		repeatAll()
		d.change("grant select on " + tables + " to other")
		d.awaitHits()
	}
	repeatAll()
}

// wantHits fails if the runs have hardly met the cache. Two of three could, if all queries could be cached.
func (d *cachedDifferential) wantHits(near bool) {
	hits, nearHits := d.hits(resultHitsMetric)-d.canaries, d.hits("ringside_sql_result_near_hits_total")
	d.Logf("%d hits in %d runs, %d near ones", hits, d.runs, nearHits)
	if 3*hits < d.runs || near && 10*nearHits < d.runs {
		d.Error("want a third of the runs to be hits, and with --near a tenth to be near ones")
	}
}
