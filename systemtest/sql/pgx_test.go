package sql

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"ringside/internal/rig"
)

// limited returns the context for a test's calls of pgx.
func limited(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), rig.Limit)
	t.Cleanup(cancel)
	return ctx
}

func TestPgxInEveryMode(t *testing.T) {
	for _, mode := range []string{"cache_statement", "cache_describe", "describe_exec", "exec", "simple_protocol"} {
		t.Run(mode, func(t *testing.T) {
			c, ctx, table := fewSessions(t), limited(t), "pgx_"+mode
			others := newCrowd(c, 1)
			a := connect(t, c.endpoint()+"&default_query_exec_mode="+mode)
			rig.Must(t, a.Ping(ctx))
			a.exec("create table " + table + " (id int8 primary key, name text, data bytea, made timestamptz, tags text[])")
			insert := "insert into " + table + " values ($1, $2, $3, $4, $5)"
			read := "select * from " + table + " where id = $1"
			type item struct {
				ID   int64
				Name string
				Data []byte
				Made time.Time
				Tags []string
			}
			for id := range int64(3) {
				want := item{id, "it's \\ 🐘", []byte{0, 255}, time.Unix(1e9, 0), []string{"a", `b,"c"`}}
				a.exec(insert, want.ID, want.Name, want.Data, want.Made, want.Tags)
				others.shuffle()
				rows, _ := a.Query(ctx, read, id) // the rows have the error
				got, err := pgx.CollectExactlyOneRow(rows, pgx.RowToStructByPos[item])
				got.Made = got.Made.Local()
				if err != nil || !reflect.DeepEqual(got, want) {
					t.Fatalf("got %v and %v, want %v", got, err, want)
				}
			}

			// A batch is one transaction.
			for _, last := range []struct {
				id          int
				code, count string
			}{{0, "23505", "3"}, {4, "", "5"}} {
				var batch pgx.Batch
				batch.Queue("insert into "+table+" values ($1)", 3)
				batch.Queue(read, 3)
				batch.Queue("insert into "+table+" values ($1)", last.id)
				if err := a.SendBatch(ctx, &batch).Close(); sqlState(err) != last.code || last.code == "" && err != nil {
					t.Fatalf("the batch: got %v, want SQLSTATE %q", err, last.code)
				}
				others.shuffle()
				a.want(last.count, "select count(*) from "+table)
			}

			rig.Must(t, pgx.BeginFunc(ctx, a, func(tx pgx.Tx) error {
				undone := errors.New("undone")
				if err := pgx.BeginFunc(ctx, tx, func(pgx.Tx) error {
					a.exec("delete from "+table+" where id >= $1", 0)
					return undone
				}); !errors.Is(err, undone) {
					return fmt.Errorf("the savepoint: %w", err)
				}
				_, err := tx.CopyFrom(ctx, pgx.Identifier{table}, []string{"id"},
					pgx.CopyFromSlice(10_000, func(i int) ([]any, error) { return []any{100 + i}, nil }))
				return err
			}))
			a.want("10005", "select count(*) from "+table)
			a.exec("drop table " + table)
		})
	}
}

func TestPgxPipeline(t *testing.T) {
	a := connect(t, oneShard(t).endpoint())
	a.exec("insert into users values (600) on conflict (id) do update set visits = 0")
	pipeline := a.PgConn().StartPipeline(limited(t))
	pipeline.SendPrepare("visit", "update users set visits = visits + 1 where id = $1 returning visits", nil)
	const transactions, statements = 10, 100
	for range transactions {
		for range statements {
			pipeline.SendQueryPrepared("visit", [][]byte{[]byte("600")}, nil, nil)
		}
		pipeline.SendPipelineSync()
	}
	rig.Must(t, pipeline.Flush())
	visits := 0
	for {
		result, err := pipeline.GetResults()
		rig.Must(t, err)
		if result == nil {
			break
		}
		if reader, ok := result.(*pgconn.ResultReader); ok {
			visits++
			rig.Must(t, differ("the next result", fmt.Sprintf("%s", reader.Read().Rows), fmt.Sprintf("[[%d]]", visits)))
		}
	}
	rig.Must(t, pipeline.Close())
	if visits != transactions*statements {
		t.Errorf("got %d results, want %d", visits, transactions*statements)
	}
}

func TestPgxListensAndCancels(t *testing.T) {
	c, ctx := oneShard(t), limited(t)
	config, err := pgx.ParseConfig(c.endpoint())
	rig.Must(t, err)
	config.BuildContextWatcherHandler = func(conn *pgconn.PgConn) ctxwatch.Handler {
		return &pgconn.CancelRequestContextWatcherHandler{Conn: conn, DeadlineDelay: rig.Limit}
	}
	conn, err := pgx.ConnectConfig(ctx, config)
	rig.Must(t, err)
	a := &client{conn, t}
	defer a.close()
	a.exec("listen pgx")

	sleep, asleep := sleeping(c, 0, 601)
	sleeping, cancel := context.WithCancel(ctx)
	defer cancel()
	ended := make(chan error, 1)
	go func() {
		_, err := a.Exec(sleeping, sleep)
		ended <- err
	}()
	asleep()
	cancel()
	if err := <-ended; sqlState(err) != "57014" {
		t.Fatalf("the cancelled statement: %v", err)
	}

	connect(t, c.endpoint()).exec("select pg_notify('pgx', $1)", "payload")
	notification, err := a.WaitForNotification(ctx)
	rig.Must(t, err)
	rig.Must(t, differ("the notification", notification.Payload, "payload"))
}

// Each client has its own setting, and its own statement under the name that all use.
func TestManyClientsInFewSessionsSeeOnlyTheirOwn(t *testing.T) {
	c, ctx := fewSessions(t), limited(t)
	const clients, rounds = 20, 15
	pool, err := pgxpool.New(ctx, fmt.Sprintf("%s&pool_max_conns=%d", c.endpoint(), clients))
	rig.Must(t, err)
	defer pool.Close()
	var group errgroup.Group
	for n := range clients {
		conn, err := pool.Acquire(ctx)
		rig.Must(t, err)
		defer conn.Release()
		a := &client{conn.Conn(), t}
		a.exec(fmt.Sprintf("set app.tenant = %d", n))
		a.exec("insert into orders values ($1, 1, '') on conflict (tenant, id) do update set item = ''", fmt.Sprint("many", n))
		_, err = a.Prepare(ctx, "s", fmt.Sprintf(`update orders set item = item || 'x' where tenant = 'many%d' and id = $1
			returning tenant, current_setting('app.tenant'), length(item)`, n))
		rig.Must(t, err)
		group.Go(func() error {
			for round := 1; round <= rounds; round++ {
				rows, err := a.try("s", 1)
				if err := errors.Join(err, differ("the statement", rows, fmt.Sprintf("many%d|%d|%d", n, n, round))); err != nil {
					return err
				}
				own := fmt.Sprintf("client%d", n)
				_, err = a.try("select $1::text::int", own)
				if refusal, ok := errors.AsType[*pgconn.PgError](err); !ok || !strings.Contains(refusal.Message, `"`+own+`"`) {
					return fmt.Errorf("%s got the error %v", own, err)
				}
			}
			return nil
		})
	}
	rig.Must(t, group.Wait())
}
