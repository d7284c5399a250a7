package main

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/local/childproc"
	"ringside/internal/local/realpg"
	"ringside/loadtest/internal/bench"
)

// walLimit bounds the time until a WAL sender has read the log of a turn.
const walLimit = time.Minute

// A serverMeter reads the processor time of a PostgreSQL server. It misses a process that ends during a turn.
type serverMeter struct{ admin *pgx.Conn }

// serverTime is processor time in microseconds.
type serverTime struct {
	sessions float64 // of those that serve a client
	whole    float64 // of all processes, so with ringside's own sessions and the WAL sender
}

func (t serverTime) per(n int) serverTime {
	return serverTime{t.sessions / float64(n), t.whole / float64(n)}
}

var (
	compareSessions = bench.Comparison(func(t serverTime) float64 { return t.sessions }, "%.1f : %.1f us")
	compareWhole    = bench.Comparison(func(t serverTime) float64 { return t.whole }, "%.1f : %.1f us")
)

func newServerMeter(ctx context.Context, r *bench.Runner, server *realpg.Server) (serverMeter, error) {
	admin, err := r.Connect(ctx, server.AdminDSN())
	return serverMeter{admin}, err
}

// during returns what the server spends on work.
func (m serverMeter) during(ctx context.Context, work func() error) (t serverTime, _ error) {
	before, after, err := bench.Around(func() (map[int]serverProcess, error) { return m.read(ctx) }, work)
	for pid, p := range after {
		used := float64((p.used - before[pid].used).Microseconds()) // a new process began at 0
		t.whole += used
		if p.servesClients {
			t.sessions += used
		}
	}
	return t, err
}

type serverProcess struct {
	used          time.Duration
	servesClients bool
}

// read returns the server's processes by their ids.
func (m serverMeter) read(ctx context.Context) (map[int]serverProcess, error) {
	if err := m.awaitWALSenders(ctx); err != nil {
		return nil, err
	}
	// A session of the SQL port has the second name until it takes a client's.
	rows, _ := m.admin.Query(ctx, `select pid, application_name in ($1, 'ringside sql')
		from pg_stat_activity where pid <> pg_backend_pid()`, clientName) // rows has the error
	processes := map[int]serverProcess{}
	var pid int
	var servesClients bool
	_, err := pgx.ForEachRow(rows, []any{&pid, &servesClients}, func() error {
		if used, err := childproc.ProcessorTime(pid); err == nil { // it may just have ended
			processes[pid] = serverProcess{used, servesClients}
		}
		return nil
	})
	return processes, err
}

// awaitWALSenders makes the decoding of a commit count for the turn that has made it.
func (m serverMeter) awaitWALSenders(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, walLimit)
	defer cancel()
	const sql = `select exists (select from pg_stat_activity
		where backend_type = 'walsender' and coalesce(wait_event_type, '') not in ('Client', 'Activity'))`
	for {
		var busy bool
		if err := m.admin.QueryRow(ctx, sql).Scan(&busy); err != nil {
			return fmt.Errorf("waiting for the WAL sender: %w", err)
		}
		if !busy {
			return nil
		}
		time.Sleep(time.Millisecond)
	}
}

// serverMeters are those of all servers of a database.
type serverMeters []serverMeter

func newServerMeters(ctx context.Context, r *bench.Runner, servers ...*realpg.Server) (_ serverMeters, err error) {
	all := make(serverMeters, len(servers))
	for i, server := range servers {
		if all[i], err = newServerMeter(ctx, r, server); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// during returns what each server spends on work.
func (all serverMeters) during(ctx context.Context, work func() error) (others []serverTime, _ error) {
	if len(all) == 0 {
		return nil, work()
	}
	first, err := all[0].during(ctx, func() (err error) {
		others, err = all[1:].during(ctx, work)
		return err
	})
	return append([]serverTime{first}, others...), err
}
