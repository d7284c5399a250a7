package sql

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"ringside/internal/rig"
)

// Promise P10. Generated statements go to three shards and to one PostgreSQL that has all rows.
// RINGSIDE_SEED chooses other statements, and RINGSIDE_SQL_QUERIES their number at rest.
func TestThreeShardsAnswerAsOneServer(t *testing.T) {
	t.Parallel()
	if rig.Size(false, true) {
		rig.Busy(t)
	}
	c := start(t, plan{shards: 3, config: "invalidation: off", settings: map[string]string{
		"max_prepared_transactions": "20", "jit": "off",
	}})
	loadSamples(c)
	seed := rig.Seed(t)
	t.Run("at rest", func(t *testing.T) {
		d := newDifferential(c.handle(t), seed)
		defer watchPlainShare(c.handle(t)).report()
		for range numberFromEnvironment(t, "RINGSIDE_SQL_QUERIES", rig.Size[uint64](300, 2500)) {
			d.runInEveryForm(d.next())
		}
		d.finish()
	})
	t.Run("by unique keys", func(t *testing.T) {
		loadFolders(c.handle(t))
		defer watchPlainShare(c.handle(t)).wantBothWays()
		newDifferential(c.handle(t), seed+2<<32).runByUniqueKeys(rig.Size(200, 1500))
	})
	t.Run("while vnodes move", func(t *testing.T) {
		rig.Soak(t)
		d := newDifferential(c.handle(t), seed+1<<32)
		d.moving = true
		d.during("--vnodes", "0-32767", "--to", "s3")
		d.during() // back to equal shares
		d.finish()
	})
}

func numberFromEnvironment(t testing.TB, name string, otherwise uint64) uint64 {
	t.Helper()
	n, err := strconv.ParseUint(cmp.Or(os.Getenv(name), strconv.FormatUint(otherwise, 10)), 10, 64)
	rig.Must(t, err)
	return n
}

// createSingleServer creates a database that ringside does not know, beside the home shard's, and connects to it.
func createSingleServer(c *cluster, name string) *client {
	c.Helper()
	connect(c, c.direct(0, "ringside")).exec("create database " + name + " owner app")
	return connect(c, singleServer(c, name))
}

func singleServer(c *cluster, name string) string {
	return singleServerAs(c, "app", name)
}

func singleServerAs(c *cluster, user, name string) string {
	return dsn(fmt.Sprintf("127.0.0.1:%d", c.shards[0].Port()), user, name)
}

// loadSamples gives the shards and the single server the same rows, without the endpoint.
func loadSamples(c *cluster) {
	single := createSingleServer(c, "single")
	single.exec(tables + ";" + sampleSchema())
	var admins []*client
	for shard := range c.shards {
		admin := connect(c, c.direct(shard, "ringside"))
		// The unused types give the enum another OID on each shard.
		admin.exec("set role app; set search_path = public;" +
			strings.Repeat("create type unused as (); drop type unused;", shard) + sampleSchema() + "; reset role")
		admins = append(admins, admin)
	}
	byKey := map[string][]string{}
	for _, table := range sampleTables {
		if table.shardKey != "" {
			byKey[table.shardKey] = append(byKey[table.shardKey], table.name)
		}
	}
	for key, names := range byKey {
		c.First().MustRun(append([]string{"table", "shard", "--wait", "--by", key}, names...)...)
	}
	onThird := "{}"
	if len(admins) > 2 {
		onThird = admins[2].exec(fmt.Sprintf("select array(select i from generate_series(1, %d) i where %s)",
			tenantCount, ownedHere("i")))
	}
	for _, table := range sampleTables {
		wanted := "true"
		if table.name == remarksTable.name {
			wanted = "tenant <> all (" + quoted(onThird) + ")"
		}
		single.exec(table.insert(wanted))
		if table.shardKey == "" {
			admins[0].exec(table.insert(wanted))
			c.First().MustRun("table", "reference", table.name, "--wait")
			continue
		}
		for _, admin := range admins {
			admin.exec(table.insert(wanted + " and " + ownedHere(table.shardKey)))
		}
	}
	for shard, admin := range admins {
		admin.want(fmt.Sprint("true|", shard < 2),
			"select (exists (select from facts))::text, (exists (select from remarks))::text")
	}
}

// A differential compares the endpoint with the single server.
type differential struct {
	*cluster
	endpoint, single *respondent
	server           *client // of the single server; it tells which literals can be parameters
	seed, trials     uint64
	moving           bool
	tally            map[string]int
	faults           map[string][]string // by their kind
}

func newDifferential(c *cluster, seed uint64) *differential {
	single := singleServer(c, "single")
	d := &differential{
		cluster: c, seed: seed, tally: map[string]int{}, faults: map[string][]string{},
		endpoint: newRespondent(c, c.endpoint(), c.direct(0, "app")), single: newRespondent(c, single, single),
		server: connect(c, single),
	}
	c.Cleanup(d.report) // also if a lost connection ends the test
	return d
}

// A trial is some statements that leave no transaction open.
type trial []trialStep

type trialStep struct {
	sample
	delivery
}

// newTrial returns a statement in autocommit, or a transaction.
func newTrial(random *rand.Rand) trial {
	plain := func(sql string) trialStep { return trialStep{sample: sample{sql: sql}} }
	step := func(inBlock bool, templates []string, exotic, writes bool) trialStep {
		var d delivery
		if random.IntN(3) > 0 {
			d = delivery{extended: true, named: random.IntN(3) == 0}
			d.format = pick[int16](random, pgtype.TextFormatCode, pgtype.BinaryFormatCode)
			if inBlock {
				d.maxRows = pick[uint32](random, 0, 1, 7, 20)
			}
		}
		g := &generator{Rand: random, parameters: d.extended}
		if templates == nil {
			return trialStep{g.query(), d}
		}
		s := g.fromTemplate(templates)
		s.exotic, s.writes = exotic, writes
		return trialStep{s, d}
	}
	read := func(inBlock bool) trialStep {
		switch n := random.IntN(100); {
		case n < 10:
			return step(inBlock, answeredQueries, false, false)
		case n < 28:
			return step(inBlock, exoticQueries, true, false)
		}
		return step(inBlock, nil, false, false)
	}
	switch n := random.IntN(100); {
	case n < 2:
		return trial{step(false, lastingWrites, false, true)}
	case n < 3:
		return trial{plain("begin"), step(true, lastingWrites, false, true), plain("commit")}
	case n < 8:
		return trial{plain("begin"), step(true, undoneWrites, false, true), read(true), plain("rollback")}
	case n < 10:
		return trial{plain("begin"), step(true, exoticWrites, true, true), read(true), plain("rollback")}
	case n < 18:
		begin := pick(random, "begin", "begin read only", "begin isolation level repeatable read",
			"begin; set local timezone = 'America/Los_Angeles'; set local datestyle = 'German'",
			"begin; set local intervalstyle = sql_standard; set local extra_float_digits = -3")
		return trial{plain(begin), read(true), read(true), plain(pick(random, "commit", "rollback"))}
	}
	return trial{read(false)}
}

// next makes a trial. Each has a seed of its own, so a change of one statement's grammar leaves the others as they are.
func (d *differential) next() trial {
	d.trials++
	return newTrial(rand.New(rand.NewPCG(d.seed, d.trials)))
}

// run returns the SQLSTATE with which the endpoint has ended the trial, if any.
func (d *differential) run(steps trial) string {
	var history strings.Builder
	mayConflict := false // a transaction cannot go on if its snapshot is older than a move, or its rows have moved
	for _, s := range steps {
		fmt.Fprintf(&history, "%s\n", s.sql)
		if s.extended {
			fmt.Fprintf(&history, "  -- %+v %v\n", s.delivery, s.arguments)
		}
		mayConflict = mayConflict || len(steps) > 1 && (s.writes || strings.Contains(s.sql, "repeatable read"))
		got := d.endpoint.answer(s.sample, s.delivery)
		verdict, detail := "", ""
		switch {
		case got.code == "0A000" && s.exotic:
			d.tally["refused"]++
		case got.code == "40001" && d.moving && mayConflict:
			d.tally["to be repeated"]++
		case got.code != "" && (s.writes || s.sql == "commit"): // the single server must not get ahead
			verdict = "a write failed with " + got.code + ": " + got.message
		default:
			verdict, detail = d.judge(s, got)
		}
		if verdict != "" {
			d.faults[verdict] = append(d.faults[verdict], fmt.Sprintf("%s%s(trial %d)", &history, detail, d.trials))
		}
		if verdict != "" || got.code != "" {
			d.endpoint.query("rollback")
			d.single.query("rollback")
			return got.code
		}
	}
	return ""
}

// judge runs a statement on the single server, and returns what is wrong with the endpoint's reply, if anything.
func (d *differential) judge(s trialStep, got reply) (verdict, detail string) {
	want := d.single.answer(s.sample, s.delivery)
	switch {
	case want.code != "" && want.code != "42501" && s.ranked != "": // it cannot know a role's rights
		return "the generator made a statement that fails", want.message + "\n"
	case got.code != want.code:
		return fmt.Sprintf("error %q instead of %q: %s", got.code, want.code, got.message), want.message + "\n"
	case got.code != "": // the rows that come before an error depend on the plan
		d.tally["failed alike"]++
		return "", ""
	case !slices.Equal(got.outline, want.outline):
		return "other messages", fmt.Sprintf(" got: %.600s\nwant: %.600s\n",
			strings.Join(got.outline, " "), strings.Join(want.outline, " "))
	}
	if len(got.rows) > 0 {
		d.tally["answered with rows"]++
	}
	if s.ranked == "" && !s.ordered {
		slices.Sort(got.rows)
		slices.Sort(want.rows)
	}
	wrong := -1
	for i := len(got.rows) - 1; i >= 0; i-- {
		if got.rows[i] != want.rows[i] {
			wrong = i
		}
	}
	if wrong >= 0 && s.ranked != "" {
		ranking := sample{sql: s.ranked, arguments: s.arguments[:s.rankedArguments], anyScale: s.anyScale}
		ranked := d.single.answer(ranking, delivery{extended: true, format: s.format})
		if ranked.code != "" {
			return "the generator made a ranking that fails", s.ranked + "\n" + ranked.message + "\n"
		}
		wrong = unrankedRow(got.rows, ranked.rows, s.offset)
	}
	if wrong < 0 {
		return "", ""
	}
	return "other rows", fmt.Sprintf("row %d of %d\n got: %.400s\nwant: %.400s\n",
		wrong+1, len(got.rows), got.rows[wrong], want.rows[wrong])
}

// during runs trials for as long as a move takes. It fails unless a cut-over came between two of them, and some
// met copies of rows on two shards.
func (d *differential) during(flags ...string) {
	var admins []*client
	for shard := range d.shards {
		admins = append(admins, connect(d, d.direct(shard, "ringside")))
	}
	// look returns how many tenants each shard owns, and whether a shard has facts that it does not own.
	look := func() (owners string, copies bool) {
		for _, admin := range admins {
			owned, other, _ := strings.Cut(admin.exec(fmt.Sprintf(`
				select count(*) filter (where owned),
					bool_or(not owned and exists (select from public.facts where tenant = i))
				from generate_series(1, $1::int) i, lateral (select coalesce(%s, false)) o (owned)`,
				ownedHere("i")), tenantCount), "|")
			owners, copies = owners+" "+owned, copies || other == "t"
		}
		return owners, copies
	}
	first, _ := look()
	ended := make(chan rig.Result, 1)
	go func() {
		ended <- d.First().Run(slices.Concat([]string{"move", "start", "--wait", "--rate", "60"}, flags)...)
	}()
	var before, after int // trials that began and ended among copies
	for owners, copies := first, false; len(ended) == 0; {
		const batch = 2
		for range batch {
			d.runInEveryForm(d.next())
		}
		earlierOwners, earlierCopies := owners, copies
		switch owners, copies = look(); {
		case !copies || !earlierCopies:
		case owners == first:
			before += batch
		case earlierOwners != first:
			after += batch
		}
		if owners == earlierOwners && owners != first {
			time.Sleep(30 * time.Millisecond) // the source keeps its copies for seconds, which would cost many trials
		}
	}
	(<-ended).Succeeds()
	last, _ := look()
	d.Logf("tenants by shard:%s, then%s; among copies, %d trials before the first cut-over and %d after it",
		first, last, before, after)
	if last == first || after == 0 {
		d.Error("no cut-over has happened between the trials")
	}
}

// finish compares all rows of all tables.
func (d *differential) finish() {
	for _, table := range sampleTables {
		d.run(trial{{sample: sample{sql: "select * from " + table.name}}})
	}
	if answered := d.tally["answered with rows"]; uint64(answered) < 3*d.trials/2 {
		d.Errorf("only %d statements of %d trials in three forms had rows to compare", answered, d.trials)
	}
}

// report shows the shortest trials of each kind of fault.
func (d *differential) report() {
	d.Logf("%d trials of seed %d: %v", d.trials, d.seed, d.tally)
	for _, verdict := range slices.Sorted(maps.Keys(d.faults)) {
		trials := d.faults[verdict]
		slices.SortFunc(trials, func(a, b string) int { return len(a) - len(b) })
		d.Errorf("%d times: %s\n%s", len(trials), verdict, strings.Join(trials[:min(len(trials), 5)], "\n\n"))
	}
}
