package engine

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"golang.org/x/sync/errgroup"

	"ringside/internal/rig"
)

const bankSchema = `
create table accounts (id bigint primary key, balance bigint not null);
create table words (id bigint primary key, word text);
create table entries (id bigint primary key, serial bigserial, batch int);
create table receipts (id bigint, number int, line int, primary key (id, number, line),
	unique (id, number) deferrable initially deferred)`

const (
	accounts       = 12
	openingBalance = 1000
	words          = 700 // more than a merge takes from each of two shards at a time
)

// A bank is two sidecars and two shards.
type bank struct {
	*rig.Cluster
	clients    [2][4]*pgx.Conn // by sidecar
	accountsOn [2][]int64      // by shard
}

// Concurrent clients of two sidecars take each path across shards, and check their results.
func TestConcurrentStatementsAcrossShards(t *testing.T) {
	t.Parallel()
	rounds := rig.Size(4, 60)
	var seen sync.Map
	b := startBank(t, func(string) rig.Tap { return watchPaths(&seen) })

	t.Run("reads, loads and transfers", func(t *testing.T) {
		ledger := &ledger{bank: b}
		ledger.check(t)
		seen.Clear()
		before := b.twoPhaseCommits()
		b.run(t, rounds, scatter, mergeInSidecar, mergeOnServer, gather, splitInsert, copyInAndOut,
			ledger.transfer, ledger.transfer, ledger.audit, b.rollBack, b.failAtCommit)
		ledger.check(t)
		for path := range paths {
			if _, ok := seen.Load(path); !ok {
				t.Errorf("no shard was sent a statement of the path %q", path)
			}
		}
		const committers = 4 // splitInsert, copyInAndOut and two of transfer
		for i, after := range b.twoPhaseCommits() {
			if got := after - before[i]; got != committers*rounds {
				t.Errorf("%s has made %d two-phase commits, want %d", b.Sidecars[i].Name, got, committers*rounds)
			}
		}
		conn := b.clients[0][0]
		rig.Must(t, expect(t.Context(), conn, []int64{0}, "select count(*) - count(distinct serial) from entries"))
	})

	t.Run("cancel", func(t *testing.T) { b.run(t, rounds/4, b.cancel, b.cancel, gather) })

	server := rig.Connect(t, b.Plan.Catalog)
	rig.Must(t, expect(t.Context(), server, []int64{0}, "select count(*) from pg_prepared_xacts"))
}

// paths has a part of the SQL that the engine sends on each.
var paths = map[string]string{
	"scatter":           "ringside.serves_digest(",
	"merge on a server": ", 0 as n from (",
	"gather":            ") part where false union all",
	"two-phase commit":  "commit prepared '",
}

func watchPaths(seen *sync.Map) rig.Tap {
	return func() (toServer, toClient rig.Copier) {
		return rig.Observe(func(chunk []byte) error {
			for path, sql := range paths {
				if bytes.Contains(chunk, []byte(sql)) {
					seen.Store(path, true)
				}
			}
			return nil
		}), nil
	}
}

func startBank(t *testing.T, tap func(shard string) rig.Tap) *bank {
	b := &bank{Cluster: layout{
		sidecars: 2, shards: 2, schema: bankSchema, tap: tap,
		keyspaces:  []string{`{ name: account, pattern: "account:{id:int}", table: accounts, value: balance, ttl: 1h }`},
		placements: []string{"shard accounts words entries receipts --by id"},
	}.start(t)}
	b.AwaitMembers()
	for i, s := range b.Sidecars {
		for range 16 { // from then on the clients are spread over the event loops
			rig.Connect(t, sqlPort(s))
		}
		for j := range b.clients[i] {
			b.clients[i][j] = rig.Connect(t, sqlPort(s))
		}
	}
	conn := b.clients[0][0]
	mustExec(t, conn, fmt.Sprintf("insert into accounts select generate_series(1, %d), %d", accounts, openingBalance))
	mustExec(t, conn, fmt.Sprintf("insert into words select i, 'w' || 9999 - i from generate_series(1, %d) i", words))
	for i, shard := range b.Plan.Shards {
		var err error
		b.accountsOn[i], err = query(t.Context(), rig.Connect(t, shard.DSN), "select id from accounts order by id")
		if rig.Must(t, err); len(b.accountsOn[i]) == 0 {
			t.Fatalf("s%d has no account", i+1)
		}
	}
	return b
}

func (b *bank) twoPhaseCommits() (bySidecar []int) {
	for _, s := range b.Sidecars {
		bySidecar = append(bySidecar, int(s.Metric("ringside_twophase_commits_total", `outcome="committed"`)))
	}
	return bySidecar
}

// A workload is one job of a client. Each job of a run has its own n.
type workload func(ctx context.Context, conn *pgx.Conn, n int64) error

// run has each sidecar serve each workload so many times. Its clients take them in turn, so that all kinds overlap.
func (b *bank) run(t *testing.T, rounds int, workloads ...workload) {
	clients, ctx := errgroup.WithContext(t.Context())
	jobs := rounds * len(workloads)
	for i, conns := range b.clients {
		queue := make(chan int, jobs)
		for job := range jobs {
			queue <- i*jobs + job
		}
		close(queue)
		for _, conn := range conns {
			clients.Go(func() error {
				for n := range queue {
					ctx, cancel := context.WithTimeout(ctx, rig.Limit)
					err := workloads[n%len(workloads)](ctx, conn, int64(n))
					if cancel(); err != nil {
						return err
					}
				}
				return nil
			})
		}
	}
	rig.Must(t, clients.Wait())
}

func scatter(ctx context.Context, conn *pgx.Conn, n int64) error {
	from := 1 + n%100
	got, err := query(ctx, conn, "select id from words where id >= $1", from)
	slices.Sort(got)
	return cmp.Or(err, compare("scatter", got, series(from, words)))
}

func mergeInSidecar(ctx context.Context, conn *pgx.Conn, n int64) error {
	skip := n % 100
	return expect(ctx, conn, series(skip+1, skip+300), "select id from words order by id limit 300 offset $1", skip)
}

// mergeOnServer sorts by a collation, which only a server knows.
func mergeOnServer(ctx context.Context, conn *pgx.Conn, _ int64) error {
	return expect(ctx, conn, series(1, words), "select id from words order by word desc")
}

func gather(ctx context.Context, conn *pgx.Conn, n int64) error {
	from, sums := 1+n%100, make([]int64, 7)
	for _, id := range series(from, words) {
		sums[id%7] += id
	}
	return expect(ctx, conn, sums, "select sum(id)::int8 from words where id >= $1 group by id % 7 order by id % 7", from)
}

// batch returns ids of entries, so many that both shards get some.
func batch(n int64) []int64 { return series(100*n, 100*n+23) }

func splitInsert(ctx context.Context, conn *pgx.Conn, n int64) error {
	var rows []string
	for _, id := range batch(n) {
		rows = append(rows, fmt.Sprintf("(%d, $1)", id))
	}
	return cmp.Or(
		expect(ctx, conn, batch(n), "insert into entries (id, batch) values "+strings.Join(rows, ", ")+" returning id", n),
		expect(ctx, conn, batch(n), "select id from entries where batch = $1 order by id", n))
}

func copyInAndOut(ctx context.Context, conn *pgx.Conn, n int64) error {
	var in, out strings.Builder
	for _, id := range batch(n) {
		fmt.Fprintf(&in, "%d\t%d\n", id, n)
	}
	_, err := conn.PgConn().CopyFrom(ctx, strings.NewReader(in.String()), "copy entries (id, batch) from stdin")
	if err == nil {
		sql := fmt.Sprintf("copy (select id, batch from entries where batch = %d order by id) to stdout", n)
		_, err = conn.PgConn().CopyTo(ctx, &out, sql)
	}
	if err == nil && out.String() != in.String() {
		return fmt.Errorf("COPY returned %q, want %q", out.String(), in.String())
	}
	return err
}

// cancel ends a statement that runs on both shards, in a transaction that has written on both.
func (b *bank) cancel(ctx context.Context, conn *pgx.Conn, n int64) error {
	server, err := pgx.Connect(ctx, b.Plan.Catalog)
	if err != nil {
		return err
	}
	defer server.Close(ctx)
	name, ids := fmt.Sprint("cancelled", n), batch(-1-n)
	if err := cmp.Or(
		exec(ctx, conn, "begin; set local application_name = "+name),
		exec(ctx, conn, "insert into entries (id) select unnest($1::int8[])", ids),
	); err != nil {
		return err
	}
	var canceller errgroup.Group
	canceller.Go(func() error {
		const sleeping = "select count(*) from pg_stat_activity where application_name = $1 and wait_event = 'PgSleep'"
		err := rig.Poll(rig.Limit, func() error { return expect(ctx, server, []int64{2}, sleeping, name) })
		return cmp.Or(err, conn.PgConn().CancelRequest(ctx))
	})
	return cmp.Or(
		failsWith("57014", exec(ctx, conn, "select id from words where pg_sleep(1000 + id) is null")),
		canceller.Wait(),
		exec(ctx, conn, "rollback"),
		expect(ctx, conn, nil, "select id from entries where id = any($1)", ids))
}

func exec(ctx context.Context, conn *pgx.Conn, sql string, args ...any) error {
	if _, err := conn.Exec(ctx, sql, args...); err != nil {
		return fmt.Errorf("%s: %w", sql, err)
	}
	return nil
}

func query(ctx context.Context, conn *pgx.Conn, sql string, args ...any) ([]int64, error) {
	rows, _ := conn.Query(ctx, sql, args...) // CollectRows returns the error
	column, err := pgx.CollectRows(rows, pgx.RowTo[int64])
	if err != nil {
		return nil, fmt.Errorf("%s: %w", sql, err)
	}
	return column, nil
}

func expect(ctx context.Context, conn *pgx.Conn, want []int64, sql string, args ...any) error {
	got, err := query(ctx, conn, sql, args...)
	return cmp.Or(err, compare(sql, got, want))
}

func compare(what string, got, want []int64) error {
	if !slices.Equal(got, want) {
		return fmt.Errorf("%s: got %v, want %v", what, got, want)
	}
	return nil
}

func failsWith(sqlstate string, err error) error {
	if pg, ok := errors.AsType[*pgconn.PgError](err); !ok || pg.Code != sqlstate {
		return fmt.Errorf("got error %v, want SQLSTATE %s", err, sqlstate)
	}
	return nil
}

func series(first, last int64) (all []int64) {
	for i := first; i <= last; i++ {
		all = append(all, i)
	}
	return all
}
