package bench

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"time"
)

// runSlack is how much longer than planned a run may take: its clients wait for ever for a server that hangs.
const runSlack = time.Minute

// Pgbench is a load of pgbench.
type Pgbench struct {
	Script  []string // the arguments that select it
	Mode    string   // simple, extended or prepared
	Clients int
}

// Tuning returns the arguments for the mode and the clients, which have a thread each as far as there are processors.
func (p Pgbench) Tuning() []string {
	return []string{"-M", p.Mode, "-c", strconv.Itoa(p.Clients), "-j", strconv.Itoa(min(p.Clients, runtime.NumCPU()))}
}

// Run sends the load for whole seconds, at least one. It returns the number of transactions, and their rate per second.
// Any error of a client fails it.
func (p Pgbench) Run(ctx context.Context, dsn string, seconds float64) (transactions, rate float64, err error) {
	whole := max(1, int(seconds))
	ctx, cancel := context.WithTimeout(ctx, time.Duration(whole)*time.Second+runSlack)
	defer cancel()
	args := slices.Concat(p.Script, p.Tuning(), []string{"--no-vacuum", "-T", strconv.Itoa(whole), dsn})
	out, err := Output(exec.CommandContext(ctx, "pgbench", args...))
	if err != nil {
		return 0, 0, err
	}
	return parsePgbench(out)
}

func parsePgbench(out string) (transactions, rate float64, err error) {
	transactions, _ = NumberAfter("number of transactions actually processed: ", out) // 0 if it is missing
	if rate, _ = NumberAfter("tps = ", out); transactions <= 0 || rate <= 0 {
		return 0, 0, fmt.Errorf("pgbench printed no transactions or no rate: %.500q", out)
	}
	return transactions, rate, nil
}

// InitPgbench creates pgbench's tables. env is added to its environment.
func InitPgbench(ctx context.Context, dsn string, scale int, env ...string) error {
	command := exec.CommandContext(ctx, "pgbench", "-i", "-q", "-s", strconv.Itoa(scale), dsn)
	command.Env = append(os.Environ(), env...)
	_, err := Output(command)
	return err
}

// Output runs a command and returns what it prints. An error includes that.
func Output(c *exec.Cmd) (string, error) {
	out, err := c.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", c, err, bytes.TrimSpace(out))
	}
	return string(out), nil
}
