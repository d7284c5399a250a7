package main

import (
	"context"
	"fmt"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"ringside/internal/childproc"
	"ringside/loadtest/gauge"
)

const (
	// turnSeconds is long enough for the logins of pgbench's clients to be under a hundredth of a turn.
	turnSeconds    = 2
	profileSeconds = 10
	// turnSlack is how much longer than planned a turn may take: pgbench waits for ever for a proxy that hangs.
	turnSlack = time.Minute
)

// turns are what one proxy has reached, by round.
type turns struct {
	processor, shard []float64 // us per transaction, of the proxy and of the server's sessions
	rate             []float64 // transactions per second
}

// selects compares pgbench -S in one of its query modes.
func (r *rig) selects(mode string) gauge.Measure {
	return gauge.Measure{Name: mode, Run: func(ctx context.Context) ([]gauge.Figure, error) {
		var ours, theirs turns
		contestants := [2]struct {
			proxy
			into *turns
		}{{r.ringside(), &ours}, {r.pgbouncer(), &theirs}}
		for _, c := range contestants { // opens the sessions and fills the caches
			if _, _, err := pgbench(ctx, c.proxy, mode, turnSeconds); err != nil {
				return nil, err
			}
		}
		for range r.o.Rounds {
			for _, c := range contestants {
				if err := r.turn(ctx, c.proxy, mode, c.into); err != nil {
					return nil, err
				}
			}
			contestants[0], contestants[1] = contestants[1], contestants[0]
		}
		compare := func(what string, l gauge.Limit, a, b []float64, detail string) gauge.Figure {
			return gauge.Judge(what, l, gauge.Ratios(a, b), detail, gauge.Median(a), gauge.Median(b)).Against(r.peer)
		}
		return []gauge.Figure{
			compare("processor time", gauge.Limit{Most: 1.25}, ours.processor, theirs.processor, "%.1f : %.1f us"),
			compare("throughput", gauge.Limit{}, ours.rate, theirs.rate, "%.0f : %.0f tps"),
			compare("the shard's processor time", gauge.Limit{}, ours.shard, theirs.shard, "%.1f : %.1f us"),
		}, r.profileSelects(ctx, mode, mode)
	}}
}

// turn runs pgbench once, and adds the result to into.
func (r *rig) turn(ctx context.Context, p proxy, mode string, into *turns) error {
	before, err := r.processorTimes(ctx, p)
	if err != nil {
		return err
	}
	transactions, rate, err := pgbench(ctx, p, mode, max(1, int(turnSeconds*r.o.Scale)))
	if err != nil {
		return err
	}
	after, err := r.processorTimes(ctx, p)
	if err != nil {
		return err
	}
	var own, shard float64
	for pid, used := range after {
		each := float64((used - before[pid]).Microseconds()) / transactions // a new session began at 0
		if pid == p.pid {
			own = each
		} else {
			shard += each
		}
	}
	into.processor, into.shard = append(into.processor, own), append(into.shard, shard)
	into.rate = append(into.rate, rate)
	return nil
}

// processorTimes returns what the proxy and each session of the role have used so far, by process id.
func (r *rig) processorTimes(ctx context.Context, p proxy) (map[int]time.Duration, error) {
	rows, _ := r.shard.Query(ctx, "select pid from pg_stat_activity where usename = $1", role) // rows has the error
	sessions, err := pgx.CollectRows(rows, pgx.RowTo[int])
	if err != nil {
		return nil, err
	}
	times := map[int]time.Duration{}
	for _, pid := range sessions {
		if used, err := childproc.ProcessorTime(pid); err == nil { // an idle session may just have been closed
			times[pid] = used
		}
	}
	times[p.pid], err = childproc.ProcessorTime(p.pid)
	return times, err
}

// profileSelects takes the profile in a turn of its own, because profiling costs processor time.
func (r *rig) profileSelects(ctx context.Context, name, mode string) error {
	if r.o.Profiles == "" {
		return nil
	}
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return r.saveProfile(ctx, name, fmt.Sprint("profile?seconds=", profileSeconds)) })
	group.Go(func() error {
		_, _, err := pgbench(ctx, r.ringside(), mode, profileSeconds)
		return err
	})
	return group.Wait()
}

// pgbench returns how many transactions it has run, and how many a second. Any error of a client fails it.
func pgbench(ctx context.Context, p proxy, mode string, seconds int) (transactions, rate float64, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(seconds)*time.Second+turnSlack)
	defer cancel()
	out, err := run(exec.CommandContext(ctx, "pgbench", "--select-only", "--no-vacuum", "--protocol", mode,
		"--client", strconv.Itoa(clients), "--jobs", strconv.Itoa(min(clients, runtime.NumCPU())),
		"--time", strconv.Itoa(seconds), p.dsn))
	if err != nil {
		return 0, 0, err
	}
	if transactions, err = numberAfter("number of transactions actually processed: ", out); err != nil {
		return 0, 0, err
	}
	rate, err = numberAfter("tps = ", out)
	return transactions, rate, err
}

// numberAfter returns the positive number that follows prefix at the start of a line.
func numberAfter(prefix, text string) (float64, error) {
	for line := range strings.Lines(text) {
		var n float64
		if _, err := fmt.Sscanf(line, prefix+"%f", &n); err == nil && n > 0 {
			return n, nil
		}
	}
	return 0, fmt.Errorf("no number after %q in %.500q", prefix, text)
}
