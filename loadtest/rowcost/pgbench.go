package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"ringside/loadtest/internal/bench"
)

// script is a transaction of pgbench that reads rows by their primary key.
type script struct {
	args []string // that select it
	name string   // for the report
	rows int      // read per transaction
}

var singleSelect = script{args: []string{"-S"}, name: "-S", rows: 1}

// pipelinedSelects writes a script that sends the statement of -S in pipelines as long as those of ringside's clients.
func (r *rig) pipelinedSelects() (script, error) {
	const read = "\\set aid random(1, 100000 * :scale)\nSELECT abalance FROM pgbench_accounts WHERE aid = :aid;\n"
	text := "\\startpipeline\n" + strings.Repeat(read, missPipeline) + "\\endpipeline\n"
	file := filepath.Join(r.Dir, "pipeline.sql")
	return script{
		args: []string{"-f", file, "-s", strconv.Itoa(pgbenchScale)}, // only built-in scripts find the scale themselves
		name: fmt.Sprintf("-f (%d statements of -S in a pipeline)", missPipeline),
		rows: missPipeline,
	}, os.WriteFile(file, []byte(text), 0o600)
}

// load uses pgbench's fastest mode: the default has the server parse and plan each statement.
func (s script) load(connections int) bench.Pgbench {
	return bench.Pgbench{Script: s.args, Mode: "prepared", Clients: connections}
}

func (s script) settings(connections int) string {
	return "pgbench " + s.name + " " + strings.Join(s.load(connections).Tuning(), " ")
}

// pgbenchTurn runs a script for one turn, and returns how many rows it has read a second.
func (r *rig) pgbenchTurn(ctx context.Context, s script, connections int) (float64, error) {
	_, rate, err := s.load(connections).Run(ctx, r.cluster.Shards[0].DSN(), r.o.Scale)
	return rate * float64(s.rows), err
}
