package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"golang.org/x/sync/errgroup"

	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
)

const (
	idleCount = 4000
	// idleBaseline is how many clients come before the first reading, to open the sessions and fill the caches.
	idleBaseline = 200
	// arriving is how many clients log in at a time.
	arriving = 4
	// arrivalLimit bounds a client's login and statement.
	arrivalLimit = time.Minute
)

// idleClients measures what a client costs that has run one statement and then says nothing.
func (r *rig) idleClients(ctx context.Context) ([]gauge.Figure, error) {
	var figures []gauge.Figure
	for _, c := range []struct {
		name, what string
		statement  func(context.Context, *pgconn.PgConn) error
	}{
		{"idle", "KiB per idle client", simpleSelect},
		{"idle-prepared", "KiB per idle client with a prepared statement", preparedSelect},
	} {
		if err := r.restartProxies(ctx); err != nil {
			return nil, err
		}
		kib, err := r.growth(ctx, r.ringside(), c.statement, func() (float64, error) { return r.liveKiB(ctx, c.name) })
		if err != nil {
			return nil, err
		}
		figures = append(figures,
			gauge.Judge(c.what, gauge.Limit{Most: 4}, []float64{kib}, "heap and stacks after a collection"))
	}
	kib, err := r.growth(ctx, r.pgbouncer(), simpleSelect, func() (float64, error) {
		resident, err := gauge.ResidentKiB(r.pooler.PID())
		return float64(resident), err
	})
	if err != nil {
		return nil, err
	}
	theirs := gauge.Judge("KiB per idle client of PgBouncer", gauge.Limit{}, []float64{kib}, "resident")
	return append(figures, theirs.Against(describe(r.pooler))), nil
}

const selectBalance = "SELECT abalance FROM pgbench_accounts WHERE aid = "

func simpleSelect(ctx context.Context, conn *pgconn.PgConn) error {
	return conn.Exec(ctx, selectBalance+"42").Close()
}

func preparedSelect(ctx context.Context, conn *pgconn.PgConn) error {
	if _, err := conn.Prepare(ctx, "balance", selectBalance+"$1", nil); err != nil {
		return err
	}
	return conn.ExecPrepared(ctx, "balance", [][]byte{[]byte("42")}, nil, nil).Read().Err
}

// growth returns by how much a reading grows for each client that has run the statement.
func (r *rig) growth(
	ctx context.Context, p proxy, statement func(context.Context, *pgconn.PgConn) error, read func() (float64, error),
) (_ float64, err error) {
	config, err := pgconn.ParseConfig(p.dsn)
	if err != nil {
		return 0, err
	}
	count := min(r.o.Scaled(idleCount), 2*idleCount) // within max_clients
	conns := make([]*pgconn.PgConn, idleBaseline+count)
	defer func() {
		for _, conn := range conns {
			if conn != nil {
				err = errors.Join(err, conn.Close(ctx))
			}
		}
	}()
	var readings [2]float64
	for i, batch := range [][]*pgconn.PgConn{conns[:idleBaseline], conns[idleBaseline:]} {
		group, ctx := errgroup.WithContext(ctx)
		group.SetLimit(arriving)
		for j := range batch {
			group.Go(func() (err error) {
				ctx, cancel := context.WithTimeout(ctx, arrivalLimit)
				defer cancel()
				if batch[j], err = pgconn.ConnectConfig(ctx, config); err != nil {
					return err
				}
				return statement(ctx, batch[j])
			})
		}
		if err := group.Wait(); err != nil {
			return 0, fmt.Errorf("an idle client: %w", err)
		}
		if readings[i], err = read(); err != nil {
			return 0, err
		}
	}
	return (readings[1] - readings[0]) / float64(count), nil
}

// liveKiB returns the sidecar's heap and stacks. It collects twice, because a sync.Pool is emptied in two steps.
func (r *rig) liveKiB(ctx context.Context, profile string) (float64, error) {
	var text string
	var err error
	for range 2 {
		if text, err = r.sidecar.pprof(ctx, "heap?gc=1&debug=1"); err != nil {
			return 0, err
		}
	}
	heap, heapErr := bench.NumberAfter("# HeapAlloc = ", text)
	stacks, stackErr := bench.NumberAfter("# Stack = ", text)
	if err = errors.Join(heapErr, stackErr); err == nil && r.o.Profiles != "" {
		err = r.sidecar.saveProfile(ctx, r.o.Profiles, profile, "heap")
	}
	return (heap + stacks) / 1024, err
}
