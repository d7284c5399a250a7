package localcluster

import (
	"context"
	"fmt"
	"os/exec"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"
)

// The schema is named: the role's own name is that of ringside's schema, which comes first in its search path.
const tables = `
create table if not exists public.users (id bigint primary key, name text, email text, visits bigint, updated_at timestamptz);
create table if not exists public.orders (tenant text, id bigint, item text, cents bigint, primary key (tenant, id));`

// ordersPerTenant is how many orders each tenant has.
const ordersPerTenant = 100

// loadUsers and loadOrders insert the rows that the shard owns; $1 is how many there are on all shards together.
const (
	loadUsers = `
insert into public.users
select i, 'user ' || i, 'user' || i || '@example.com', i % 100, timestamptz '2026-01-01 00:00:00+00' + i * interval '1 second'
from generate_series(1, $1::bigint) i
where exists (select from ringside.ownership o where o.vnode = ringside.vnode(i::text) and o.state = 'owned')
on conflict do nothing`
	loadOrders = `
insert into public.orders
select 'tenant' || n, i, 'item ' || i, (n * 7919 + i * 104729) % 100000
from generate_series(1, $1::bigint / $2::bigint) n, generate_series(1, $2::bigint) i
where exists (select from ringside.ownership o where o.vnode = ringside.vnode('tenant' || n) and o.state = 'owned')
on conflict do nothing`
)

// onShards runs f with a connection to every shard at the same time.
func (c *Cluster) onShards(ctx context.Context, f func(ctx context.Context, conn *pgx.Conn) error) error {
	group, ctx := errgroup.WithContext(ctx)
	for _, s := range c.Shards {
		group.Go(func() error {
			conn, err := pgx.Connect(ctx, s.DSN())
			if err != nil {
				return fmt.Errorf("shard %s: %w", s.Name, err)
			}
			defer func() { _ = conn.Close(ctx) }() // nothing is left to lose
			if err := f(ctx, conn); err != nil {
				return fmt.Errorf("shard %s: %w", s.Name, err)
			}
			return nil
		})
	}
	return group.Wait()
}

func (c *Cluster) createTables(ctx context.Context) error {
	return c.onShards(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, tables)
		return err
	})
}

// makeTablesMovable prepares the tables of a new cluster for several shards. first is the only sidecar that runs.
func (c *Cluster) makeTablesMovable(ctx context.Context, first *Sidecar) error {
	if c.o.CachesOnly {
		return nil
	}
	if c.o.Attached {
		return c.attach(ctx, first)
	}
	if err := c.shardIfNew(ctx, first, "users", "id"); err != nil {
		return err
	}
	return c.shardIfNew(ctx, first, "orders", "tenant")
}

// isNewSQL tells whether the table %s has neither rows nor ringside's guard. Otherwise it is from an earlier start,
// which may have attached it, or whose user may have detached it.
const isNewSQL = `select not exists (select from public.%s) and not exists (
	select from pg_trigger where tgrelid = 'public.%[1]s'::regclass and tgname = 'ringside_guard')`

// shardIfNew runs `ringside table shard`, unless the table is from an earlier start.
func (c *Cluster) shardIfNew(ctx context.Context, first *Sidecar, table, shardKey string) error {
	conn, err := pgx.Connect(ctx, c.Shards[0].DSN())
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }() // nothing is left to lose
	var isNew bool
	if err := conn.QueryRow(ctx, fmt.Sprintf(isNewSQL, table)).Scan(&isNew); err != nil || !isNew {
		return err
	}
	cmd := exec.CommandContext(ctx, c.o.Binary, "table", "shard", table, "--by", shardKey, "--wait", "--admin", first.Admin)
	cmd.Env = []string{"RINGSIDE_TOKEN=" + c.Token} // the user's own variables may name another cluster
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("sharding table %s: %w: %s", table, err, out)
	}
	return nil
}

// forgetFingerprints has the next follower take the tables as it finds them. The released build has no such table.
const forgetFingerprints = `do $$ begin
if to_regclass('ringside.fingerprint') is not null then delete from ringside.fingerprint; end if; end $$`

// attach attaches the tables, for which the first sidecar has installed the schema. That sidecar is stopped meanwhile:
// it would take the new column for a migration, and flush just when the first clients come.
func (c *Cluster) attach(ctx context.Context, first *Sidecar) error {
	var needed atomic.Bool
	err := c.onShards(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		var attached int
		const sql = `select count(*) from pg_attribute
where attrelid in ('public.users'::regclass, 'public.orders'::regclass) and attname = 'ringside_vnode'`
		err := conn.QueryRow(ctx, sql).Scan(&attached)
		needed.CompareAndSwap(false, attached == 0)
		return err
	})
	if err != nil || !needed.Load() {
		return err
	}
	if err := first.Stop(); err != nil {
		return err
	}
	err = c.onShards(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, `select ringside.attach('public.users', 'id'), ringside.attach('public.orders', 'tenant');`+
			forgetFingerprints)
		return err
	})
	if err != nil {
		return err
	}
	return first.Start(ctx)
}

// load fills the tables of a new cluster. What is there from an earlier start is left as it is.
func (c *Cluster) load(ctx context.Context) error {
	begun := time.Now()
	c.say("loading %d users and %d orders", c.o.Rows, c.o.Rows/5/ordersPerTenant*ordersPerTenant)
	err := c.onShards(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		var loaded bool
		if err := conn.QueryRow(ctx, "select exists (select from public.users) or exists (select from public.orders)").Scan(&loaded); err != nil {
			return err
		}
		if !loaded {
			if _, err := conn.Exec(ctx, "set ringside.mover = on"); err != nil { // the statements check the owner themselves
				return err
			}
			if _, err := conn.Exec(ctx, loadUsers, c.o.Rows); err != nil {
				return err
			}
			if _, err := conn.Exec(ctx, loadOrders, c.o.Rows/5, ordersPerTenant); err != nil {
				return err
			}
		}
		_, err := conn.Exec(ctx, "analyze public.users, public.orders")
		return err
	})
	c.say("loaded in %.1f s", time.Since(begun).Seconds())
	return err
}
