package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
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
	file := filepath.Join(r.dir, "pipeline.sql")
	return script{
		args: []string{"-f", file, "-s", strconv.Itoa(pgbenchScale)}, // only built-in scripts find the scale themselves
		name: fmt.Sprintf("-f (%d statements of -S in a pipeline)", missPipeline),
		rows: missPipeline,
	}, os.WriteFile(file, []byte(text), 0o600)
}

// pgbenchTuning returns pgbench's fastest settings: prepared statements, where the default protocol has the server
// parse and plan each one, and a thread for each connection as far as there are processors.
func pgbenchTuning(connections int) []string {
	threads := min(connections, runtime.NumCPU())
	return []string{"-M", "prepared", "-c", strconv.Itoa(connections), "-j", strconv.Itoa(threads)}
}

func (s script) settings(connections int) string {
	return "pgbench " + s.name + " " + strings.Join(pgbenchTuning(connections), " ")
}

// pgbenchTurn runs a script for one turn, and returns how many rows it has read a second.
func (r *rig) pgbenchTurn(ctx context.Context, s script, connections int) (float64, error) {
	turn := []string{"--no-vacuum", "-T", strconv.Itoa(max(1, int(r.o.Scale)))}
	out, err := r.pgbench(ctx, slices.Concat(s.args, pgbenchTuning(connections), turn)...)
	if err != nil {
		return 0, err
	}
	transactions, err := parseRate(out)
	return transactions * float64(s.rows), err
}

// pgbench runs pgbench on the shard and returns what it prints.
func (r *rig) pgbench(ctx context.Context, args ...string) (string, error) {
	out, err := exec.CommandContext(ctx, "pgbench", append(args, r.cluster.Shards[0].DSN())...).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("pgbench %v: %w: %.500q", args, err, out)
	}
	return string(out), nil
}

// parseRate finds the rate in what pgbench prints: "tps = 12345.678901 (without initial connection time)".
func parseRate(out string) (float64, error) {
	for line := range strings.Lines(out) {
		var rate float64
		if _, err := fmt.Sscanf(line, "tps = %f", &rate); err == nil && rate > 0 {
			return rate, nil
		}
	}
	return 0, fmt.Errorf("pgbench printed no rate: %.500q", out)
}
