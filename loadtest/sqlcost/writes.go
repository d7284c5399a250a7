package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"ringside/internal/each"
	"ringside/internal/tabletoken"
	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
)

const (
	counterRows = 10_000
	// The members' table has so many tenants, and one row of each at the start.
	memberTenants = 1000
	// unprepared has the clients send each statement as text with its values, as pgbench does by default.
	unprepared = "&default_query_exec_mode=simple_protocol"
)

// A writeCost compares what all shards together spend on some writes with what an untouched server spends.
type writeCost struct {
	name     string
	workload workload
	layout   layout
	writes   []write
}

// A write is one kind of transaction.
type write struct {
	name       string
	parameters string // of the clients' DSN
	send       send
	perTurn    int     // at --scale 1
	target     float64 // for the clients' sessions; 0: none
	bypasses   bool    // the clients connect to the home shard itself, which must have all rows
}

func writeCosts(r *bench.Runner, o *options) []gauge.Measure {
	updates := func(asText, prepared float64) []write { return inBothModes(updateCounter, 2000, asText, prepared) }
	transfers := func(prepared float64) []write { return inBothModes(transfer, 400, 1.6, prepared) }
	oneShard := layout{shards: 1, sharded: true}
	all := []writeCost{
		{"update-home", countersAtHome(), cached, updates(1.6, 0)},
		{"update-sharded", counters(), sharded, append(updates(2.1, 1.7),
			write{name: "its SELECT, prepared", send: readCounter, perTurn: 4000, target: 1.3},
			write{name: "both in a transaction, prepared", send: readAndUpdateCounter, perTurn: 1000, target: 1.55},
		)},
		{"update-direct", counters(), oneShard, []write{
			{name: "prepared", send: updateCounter, perTurn: 2000, target: 1.2, bypasses: true},
		}},
		{"update-cached", counters(), cached, updates(2.8, 0)},
		// On several shards, most of TPC-B's transactions would commit in two phases.
		{"tpcb-sharded", tpcb(), oneShard, transfers(1.55)},
		{"tpcb-cached", tpcb(), cached, transfers(0)},
		{"tpcb-results", tpcb(), layout{shards: 1, results: true}, transfers(0)},
		{"unique", members(), layout{shards: 8, sharded: true}, []write{
			{name: "a new e-mail", send: addMember, perTurn: 200},
			{name: "an unchanged e-mail", send: saveMember, perTurn: 800},
		}},
	}
	return each.Map(all, func(w writeCost) gauge.Measure {
		return r.Scoped("write-"+w.name, func(ctx context.Context) ([]gauge.Figure, error) { return w.measure(ctx, r, o) })
	})
}

// inBothModes takes a target for each mode.
func inBothModes(s send, perTurn int, asText, prepared float64) []write {
	return []write{
		{name: "unprepared", parameters: unprepared, send: s, perTurn: perTurn, target: asText},
		{name: "prepared", send: s, perTurn: perTurn, target: prepared},
	}
}

func (w writeCost) measure(ctx context.Context, r *bench.Runner, o *options) (figures []gauge.Figure, _ error) {
	t, err := startTrial(ctx, r, o, w.workload, w.layout)
	if err != nil {
		return nil, err
	}
	for _, kind := range w.writes {
		ours, direct, err := w.compare(ctx, t, kind, o.Scaled(kind.perTurn))
		if err != nil {
			return nil, err
		}
		figures = append(figures,
			compareSessions(kind.name+": sessions", gauge.Limit{Most: kind.target}, ours, direct),
			compareWhole(kind.name+": servers", gauge.Limit{}, ours, direct))
	}
	return bench.Against(directPeer, figures...), w.workload.check(ctx, t.ours.dsn)
}

// compare returns what each side has spent on one transaction, by round.
func (w writeCost) compare(ctx context.Context, t *trial, kind write, count int) (_, _ []serverTime, err error) {
	if w.layout.results { // this ends a pause that the last kind has earned
		if err := t.sidecar.cluster.Change(ctx, "table", "cache", "--all"); err != nil {
			return nil, nil, err
		}
	}
	if kind.bypasses {
		if t, err = t.bypassingSidecar(); err != nil {
			return nil, nil, err
		}
	}
	ours, direct, err := t.compare(ctx, kind.parameters, func(int) []send {
		return slices.Repeat([]send{kind.send}, count)
	})
	if err == nil && w.layout.results {
		err = t.sidecar.checkNonePaused(ctx)
	}
	return each.Map(ours, spent.total), each.Map(direct, spent.total), err
}

// checkNonePaused fails if a table has lost the trigger of cached results, which would make its writes look cheap.
func (s sidecar) checkNonePaused(ctx context.Context) error {
	paused, err := ask(ctx, s.cluster.Shards[0].DSN(), `select count(*) from pg_class c
		where relnamespace = 'public'::regnamespace and relkind = 'r'
		and not exists (select from pg_trigger where tgrelid = c.oid and tgname = '`+tabletoken.Trigger+"')")
	if err == nil && paused != "0" {
		err = errors.New("ringside has paused a table during the rounds; lower --rounds or --scale")
	}
	return err
}

// filledWith returns a workload that places one table. Only the home shard gets the rows.
func filledWith(t table, schema, rows string) workload {
	return workload{tables: []table{t}, create: func(ctx context.Context, dsn string, filled bool) error {
		_, err := ask(ctx, dsn, schema)
		if err == nil && filled {
			_, err = ask(ctx, dsn, rows)
		}
		return err
	}}
}

const counterSchema = "create table counters (id int primary key, n int not null)"

var counterFill = fmt.Sprintf("insert into counters select generate_series(1, %d), 0", counterRows)

func counters() workload {
	return filledWith(table{"counters", "id", "id"}, counterSchema, counterFill)
}

// countersAtHome leaves the layout to another table. In a cluster that has only home tables, ringside has no part in
// a commit.
func countersAtHome() workload {
	return filledWith(table{"others", "id", "id"}, counterSchema+"; create table others (id int primary key)", counterFill)
}

func updateCounter(ctx context.Context, c *client) {
	c.ask(ctx, "update counters set n = n + 1 where id = $1", c.draw(counterRows))
}

func readCounter(ctx context.Context, c *client) {
	c.askID(ctx, "select n from counters where id = $1", c.draw(counterRows))
}

func readAndUpdateCounter(ctx context.Context, c *client) {
	id := c.draw(counterRows)
	c.ask(ctx, "begin")
	c.askID(ctx, "select n from counters where id = $1", id)
	c.ask(ctx, "update counters set n = n + 1 where id = $1", id)
	c.ask(ctx, "commit")
}

// transfer is pgbench's default script. pgbench itself would not do, because its sessions end with each turn.
func transfer(ctx context.Context, c *client) {
	account, teller, branch := c.draw(accounts*tpcbScale), c.draw(10*tpcbScale), c.draw(tpcbScale)
	delta := c.draw(10_001) - 5001
	c.ask(ctx, "begin")
	c.ask(ctx, "update pgbench_accounts set abalance = abalance + $1 where aid = $2", delta, account)
	c.ask(ctx, "select abalance from pgbench_accounts where aid = $1", account)
	c.ask(ctx, "update pgbench_tellers set tbalance = tbalance + $1 where tid = $2", delta, teller)
	c.ask(ctx, "update pgbench_branches set bbalance = bbalance + $1 where bid = $2", delta, branch)
	c.ask(ctx, "insert into pgbench_history (tid, bid, aid, delta, mtime) values ($1, $2, $3, $4, current_timestamp)",
		teller, branch, account, delta)
	c.ask(ctx, "commit")
}

// members has an e-mail that is unique in the whole cluster.
func members() workload {
	w := filledWith(table{"members", "id", "tenant_id"},
		`create table members (id bigint primary key generated by default as identity (cache 100),
			tenant_id int not null, email text not null unique, name text)`,
		fmt.Sprintf(`insert into members (tenant_id, email)
			select n, 'member' || n || '@example.com' from generate_series(1, %d) n`, memberTenants))
	w.invariant = []string{"select count(*) from members", "select count(distinct email) from members"}
	return w
}

func addMember(ctx context.Context, c *client) {
	c.askID(ctx, "insert into members (tenant_id, email, name) values ($1, $2, $3) returning id",
		c.draw(memberTenants), fmt.Sprintf("%x@example.com", c.random.Uint64()), "A new member")
}

// saveMember assigns all columns but the keys, as Django's save does. It names the tenant, to need no search.
func saveMember(ctx context.Context, c *client) {
	n := c.draw(memberTenants)
	c.ask(ctx, "update members set email = $1, name = $2 where tenant_id = $3 and id = $4",
		fmt.Sprintf("member%d@example.com", n), fmt.Sprint("Member ", c.draw(1000)), n, n)
}
