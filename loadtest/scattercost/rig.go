package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"os/exec"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"ringside/internal/localcluster"
)

const (
	shardCount = 3
	tenants    = 500
	// role is the endpoint's user. The direct connections that are timed have it too.
	role = "app"
	// columns are those of every table.
	columns = "(tenant int, id bigint, kind int, amount numeric(8,2), name text, primary key (tenant, id))"
)

// A shard is one server, with the connections to it.
type shard struct {
	admin, direct *pgx.Conn
	tenants       []int32 // those that it owns
}

// rig is three shards and a sidecar.
type rig struct {
	o        options
	dir      string
	cluster  *localcluster.Cluster
	sidecar  *localcluster.Sidecar
	endpoint *pgx.Conn
	shards   [shardCount]shard
	created  map[string]bool // the sharded tables
}

func newRig(ctx context.Context, o options, log io.Writer) (_ *rig, err error) {
	r := &rig{o: o, created: map[string]bool{}}
	if r.dir, err = os.MkdirTemp("", "scattercost-"); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, r.stop())
		}
	}()
	c := localcluster.DefaultOptions()
	if c.Binary, err = o.Build(ctx, r.dir); err != nil {
		return nil, err
	}
	c.Caches, c.Shards, c.Sidecars, c.Rows, c.BasePort, c.Progress = 1, shardCount, 1, 0, o.BasePort, log
	c.Endpoint = &localcluster.Endpoint{Users: []localcluster.User{{Name: role}}}
	c.Config = "invalidation: off\n" // otherwise the shards decode the log of one turn during the next
	if r.cluster, err = localcluster.Start(ctx, c); err != nil {
		return nil, err
	}
	r.sidecar = r.cluster.Sidecars[0]
	for i, server := range r.cluster.Shards {
		if err := r.shards[i].connect(ctx, server); err != nil {
			return nil, err
		}
	}
	r.endpoint, err = pgx.Connect(ctx, r.sidecar.DSN())
	return r, err
}

func (s *shard) connect(ctx context.Context, server *localcluster.Shard) error {
	dsn, err := url.Parse(server.DSN())
	if err != nil {
		return err
	}
	dsn.User = url.User(role)
	if s.direct, err = pgx.Connect(ctx, dsn.String()); err != nil {
		return err
	}
	if s.admin, err = pgx.Connect(ctx, server.DSN()); err != nil {
		return err
	}
	return s.admin.QueryRow(ctx, `select array(select i from generate_series(0, $1::int - 1) i
		join ringside.ownership on vnode = ringside.vnode(i::text) where state = 'owned')`, tenants).Scan(&s.tenants)
}

// onShards calls do for all shards at once.
func (r *rig) onShards(do func(i int, s shard) error) error {
	var group errgroup.Group
	for i, s := range r.shards {
		group.Go(func() error { return do(i, s) })
	}
	return group.Wait()
}

// create makes a sharded table with so many rows, unless an earlier measure has.
func (r *rig) create(ctx context.Context, table string, rows int) error {
	if r.created[table] {
		return nil
	}
	if err := r.onShards(func(_ int, s shard) error {
		return execute(ctx, s.admin, "create table public."+table+columns)
	}); err != nil {
		return err
	}
	command := exec.CommandContext(ctx, r.sidecar.Binary,
		"table", "shard", "public."+table, "--by", "tenant", "--wait", "--admin", r.sidecar.Admin)
	command.Env = append(os.Environ(), "RINGSIDE_TOKEN="+r.cluster.Token)
	if out, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %.500q", command, err, out)
	}
	r.created[table] = true
	return r.onShards(func(_ int, s shard) error {
		if err := execute(ctx, s.admin, "set session_replication_role = replica"); err != nil { // spares the guard
			return err
		}
		if _, err := s.admin.Exec(ctx, `insert into public.`+table+`
			select tenant, id, id % 7, id * 7919 % 100003 / 100.0, 'event ' || id * 104729 % 1000003
			from unnest($1::int[]) tenant, generate_series(tenant, $2::int8 - 1, $3) id`,
			s.tenants, rows, tenants); err != nil {
			return err
		}
		return execute(ctx, s.admin, "vacuum analyze public."+table, "checkpoint")
	})
}

func execute(ctx context.Context, conn *pgx.Conn, statements ...string) error {
	for _, sql := range statements {
		if _, err := conn.Exec(ctx, sql); err != nil {
			return fmt.Errorf("%s: %w", sql, err)
		}
	}
	return nil
}

// alternate returns the seconds that each turn has taken, by round. The order changes from round to round, and an
// uncounted first round opens the sessions and fills the caches. after follows each turn, and is not timed.
func (r *rig) alternate(after func(turn int) error, turns ...func() error) ([][]float64, error) {
	seconds := make([][]float64, len(turns))
	for round := range r.o.Rounds + 1 {
		for place := range turns {
			i := (round + place) % len(turns)
			began := time.Now()
			if err := turns[i](); err != nil {
				return nil, err
			}
			if round > 0 {
				seconds[i] = append(seconds[i], time.Since(began).Seconds())
			}
			if err := after(i); err != nil {
				return nil, err
			}
		}
	}
	return seconds, nil
}

// stop ends everything.
func (r *rig) stop() error {
	conns := []*pgx.Conn{r.endpoint}
	for _, s := range r.shards {
		conns = append(conns, s.admin, s.direct)
	}
	var errs []error
	for _, conn := range conns {
		if conn != nil {
			errs = append(errs, conn.Close(context.Background()))
		}
	}
	if r.cluster != nil {
		errs = append(errs, r.cluster.Stop())
	}
	return errors.Join(append(errs, os.RemoveAll(r.dir))...)
}
