package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/local/localcluster"
	"ringside/internal/wait"
	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
)

const (
	shardCount = 2
	cacheCount = 2
	rowCount   = 100_000
	// seated is how long the sidecars have, once they have started, to divide the sessions among them.
	seated = 5 * time.Second
)

// rig is the cluster, and who looks at the sessions on its shards.
type rig struct {
	*bench.Runner
	endpoint *localcluster.Endpoint // nil: the sidecars have no SQL port
	o        options
	cluster  bench.Cluster
	host     host
	rows     [shardCount][]int // by shard: the ids that it has
	watch    watch
	started  seen // the sessions that were seen while the sidecars started
}

// slowRows makes each row take its time: a policy is asked for every row that is read or changed. The function seems to be dear, so that nobody reads rows
// that were not asked for.
const slowRows = `
create function public.dawdle() returns boolean language plpgsql volatile cost 1000000 as $$begin perform pg_sleep(%g); return true; end$$;
create policy dawdle on public.users using (public.dawdle()) with check (true);
alter table public.users enable row level security;
alter table public.users force row level security`

func (r *rig) start(ctx context.Context) (err error) {
	c := r.ClusterOptions(r.o.BasePort)
	c.Caches, c.Shards, c.Rows = cacheCount, shardCount, rowCount
	c.MaxConnections, c.Endpoint = r.o.Budget, r.endpoint
	// What is read by this name is cached for a second only, so that there are always rows that are not. Nobody but the clients reads rows.
	c.Config = "  - { name: cold, pattern: \"cold:{id:int}\", table: users, value: row, ttl: 1s, negative_ttl: 1s }\nverify_rate: 0\n"
	c.Settings = map[string]string{"max_connections": strconv.Itoa(10*r.o.Sidecars + 100)}
	if r.cluster, err = r.StartCluster(ctx, c); err != nil {
		return err
	}
	if err := r.readRows(ctx); err != nil {
		return err
	}
	for _, s := range r.cluster.Shards {
		conn, err := r.Connect(ctx, s.AdminDSN())
		if err != nil {
			return err
		}
		r.watch.conns = append(r.watch.conns, conn)
	}
	r.host = host{processes: r.o.Processes, log: r.Log, running: map[string]*tenant{}}
	r.Defer(r.host.close)
	return r.startOthers(ctx)
}

// readRows learns which rows a shard has, and makes them slow.
func (r *rig) readRows(ctx context.Context) error {
	for i, s := range r.cluster.Shards {
		conn, err := pgx.Connect(ctx, s.DSN())
		if err != nil {
			return err
		}
		defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()         // nothing is left to lose
		rows, _ := conn.Query(ctx, "select id from public.users order by id") // rows has the error
		if r.rows[i], err = pgx.CollectRows(rows, pgx.RowTo[int]); err != nil {
			return err
		}
		if r.o.RowTime > 0 {
			if err := r.slowDown(ctx, s, conn, r.rows[i][0]); err != nil {
				return fmt.Errorf("shard %s: %w", s.Name, err)
			}
		}
	}
	return nil
}

// slowDown makes the rows of a shard slow, and looks whether they are.
func (r *rig) slowDown(ctx context.Context, s *localcluster.Shard, conn *pgx.Conn, row int) error {
	admin, err := pgx.Connect(ctx, s.AdminDSN())
	if err != nil {
		return err
	}
	// No policy holds for a superuser, which the role is in clusters on one machine.
	_, err = admin.Exec(ctx, "alter role ringside nosuperuser replication")
	if err = errors.Join(err, admin.Close(ctx)); err != nil {
		return err
	}
	if _, err := conn.Exec(ctx, fmt.Sprintf(slowRows, r.o.RowTime.Seconds())); err != nil {
		return err
	}
	begun := time.Now()
	if _, err := conn.Exec(ctx, "select from public.users where id = $1", row); err != nil {
		return err
	}
	if took := time.Since(begun); took < r.o.RowTime {
		return fmt.Errorf("a row took %v, not %v", took, r.o.RowTime)
	}
	return nil
}

// startOthers starts all sidecars but the first one, at the same time.
func (r *rig) startOthers(ctx context.Context) error {
	fmt.Fprintf(r.Log, "starting %d sidecars at once\n", r.o.Sidecars-1)
	for i := 1; i < r.o.Sidecars; i++ {
		r.cluster.Sidecars = append(r.cluster.Sidecars, r.cluster.NewSidecar(fmt.Sprintf("a%d", i+1), i+1))
	}
	began := time.Now()
	var err error
	r.started, err = r.watch.during(func() error {
		if err := r.host.start(ctx, r.cluster.Sidecars[1:]); err != nil {
			return err
		}
		fmt.Fprintf(r.Log, "all are ready after %v\n", time.Since(began))
		return wait.Sleep(ctx, seated)
	})
	return err
}

// memory is how much the sidecars have resident, in MiB, all together, with this process if some run in it.
func (r *rig) memory() (sum float64, err error) {
	pids := []int{r.cluster.Sidecars[0].PID()}
	for _, s := range r.cluster.Sidecars[1:] {
		if r.o.Processes {
			pids = append(pids, s.PID())
		}
	}
	if !r.o.Processes {
		pids = append(pids, os.Getpid())
	}
	for _, pid := range pids {
		kib, err := gauge.ResidentKiB(pid)
		if err != nil {
			return 0, err
		}
		sum += float64(kib) / 1024
	}
	return sum, nil
}

// watchMemory returns the most that memory says until stop is called.
func (r *rig) watchMemory() (stop func() (most float64, err error)) {
	end := make(chan struct{})
	var watching sync.WaitGroup
	var most float64
	var failed error
	watching.Go(func() {
		for {
			sum, err := r.memory()
			failed = errors.Join(failed, err)
			most = max(most, sum)
			select {
			case <-end:
				return
			case <-time.After(200 * time.Millisecond):
			}
		}
	})
	return func() (float64, error) {
		close(end)
		watching.Wait()
		return most, failed
	}
}

// rounds runs the rounds of a measure, and logs their results.
func rounds[T any](r *rig, round func() (T, error)) (bench.Series[T], error) {
	return bench.Repeat(r.o.Rounds, func() (T, error) {
		res, err := round()
		if err == nil {
			fmt.Fprintf(r.Log, "  %+v\n", res)
		}
		return res, err
	})
}
