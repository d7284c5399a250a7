package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"

	"ringside/loadtest/internal/bench"
)

const (
	// cellClients is the number of clients in each cell.
	cellClients = 8
	// tpcbScale gives each client a branch. With fewer, the load would measure the wait for a branch's row.
	tpcbScale = cellClients
	// sysbenchRows is sysbench's default.
	sysbenchRows = 10_000
	orderRows    = 10_000
	orderTenants = 500
)

// load sends transactions for so many seconds, and returns their number and their rate per second.
type load func(ctx context.Context, dsn string, seconds float64) (transactions, rate float64, err error)

// workload is a load with its tables.
type workload struct {
	name   string
	tables []table
	// references are more tables, of which each shard gets a copy.
	references []string
	// create makes the tables, on a server that has no schema ringside yet. They stay empty unless filled is set.
	create func(ctx context.Context, dsn string, filled bool) error
	run    load
	// invariant is queries whose answers are all equal after the load, unless a write was lost or made twice.
	invariant []string
}

// tablesOf returns a workload that only creates and fills its tables.
func tablesOf(schema string) workload {
	return workload{create: func(ctx context.Context, dsn string, _ bool) error {
		_, err := ask(ctx, dsn, schema)
		return err
	}}
}

// table is one that can be cached and sharded.
type table struct{ name, key, shardBy string }

// tpcb is pgbench's default script. pgbench_history has no primary key, so it stays on the home shard.
func tpcb() workload {
	return workload{
		name: "tpcb",
		tables: []table{
			{"pgbench_accounts", "aid", "aid"}, {"pgbench_tellers", "tid", "tid"}, {"pgbench_branches", "bid", "bid"},
		},
		create: func(ctx context.Context, dsn string, filled bool) error {
			if filled {
				return bench.InitPgbench(ctx, dsn, tpcbScale)
			}
			_, err := bench.Output(exec.CommandContext(ctx, "pgbench", "--initialize", "--init-steps=tp", dsn))
			return err
		},
		run: bench.Pgbench{Mode: "simple", Clients: cellClients}.Run,
		invariant: []string{
			"select sum(delta) from pgbench_history", "select sum(abalance) from pgbench_accounts",
			"select sum(tbalance) from pgbench_tellers", "select sum(bbalance) from pgbench_branches",
		},
	}
}

// oltp is one of sysbench's scripts.
func oltp(name, script string) workload {
	sysbench := bench.Sysbench{Script: script, Rows: sysbenchRows, Clients: cellClients}
	return workload{
		name: name, tables: []table{{"sbtest1", "id", "id"}}, run: sysbench.Run,
		create: func(ctx context.Context, dsn string, filled bool) error {
			if filled {
				return sysbench.Init(ctx, dsn)
			}
			return bench.Sysbench{Script: script}.Init(ctx, dsn)
		},
		invariant: []string{"select " + strconv.Itoa(sysbenchRows), "select count(*) from sbtest1"},
	}
}

// scatter reads orders by their primary key alone, as an ORM does, from a table that is sharded by tenant. It writes
// its script into the folder of r.
func scatter(r *bench.Runner) workload {
	return workload{
		name: "scatter", tables: []table{{"orders", "id", "tenant"}},
		create: func(ctx context.Context, dsn string, filled bool) error {
			sql := "create table orders (id bigint primary key, tenant int not null, item text);"
			if filled {
				sql += fmt.Sprintf("insert into orders select n, n %% %d, 'item ' || n from generate_series(1, %d) n",
					orderTenants, orderRows)
			}
			_, err := ask(ctx, dsn, sql)
			return err
		},
		// \gset fails unless the answer has exactly one row.
		run: script(r, fmt.Sprintf("\\set n random(1, %d)\nselect * from orders where id = :n \\gset\n", orderRows), "simple"),
	}
}

// script returns the load of a pgbench script, which it writes into the folder of r.
func script(r *bench.Runner, text, mode string) load {
	return func(ctx context.Context, dsn string, seconds float64) (transactions, rate float64, err error) {
		file := filepath.Join(r.Dir, "script.sql")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			return 0, 0, err
		}
		return bench.Pgbench{Script: []string{"--file", file}, Mode: mode, Clients: cellClients}.Run(ctx, dsn, seconds)
	}
}

// check tests the invariant.
func (w workload) check(ctx context.Context, dsn string) error {
	var first string
	for i, sql := range w.invariant {
		got, err := ask(ctx, dsn, sql)
		switch {
		case err != nil:
			return err
		case i == 0:
			first = got
		case got != first:
			return fmt.Errorf("after the load, %q gives %s, but %q gives %s", sql, got, w.invariant[0], first)
		}
	}
	return nil
}
