package pgpool

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"

	"ringside/internal/local/realpg"
	"ringside/internal/rig"
)

func TestOnlyWhatIsDurableSurvivesAFailover(t *testing.T) {
	t.Parallel()
	server := rig.OwnPostgres(t, map[string]string{"synchronous_commit": "local", "client_min_messages": "error"})
	ctx, cancel := context.WithTimeout(t.Context(), 3*plenty)
	defer cancel()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	open := func() *pgx.Conn {
		conf, err := Configure(server.DSN(), Options{})
		check(err)
		conn, err := pgx.ConnectConfig(ctx, conf.ConnConfig)
		check(err)
		t.Cleanup(func() { _ = conn.Close(context.Background()) }) // its server may have been killed
		return conn
	}
	rows := func(conn *pgx.Conn, sql string) int64 {
		tag, err := conn.Exec(ctx, sql)
		check(err)
		return tag.RowsAffected()
	}
	rows(open(), `create table facts ()`)
	for round := range int64(2) {
		pair, conn, admin := server.Pair(t, realpg.Synchronous), open(), open()
		rows(conn, `insert into facts default values`)
		check(AwaitDurable(ctx, conn))

		pair.Stall()
		rows(conn, `insert into facts default values`)
		answer := make(chan error, 1)
		go func() { answer <- AwaitDurable(ctx, conn) }()
		rig.Await(t, "the wait for the standby is cancelled", func() bool {
			return rows(admin, `select pg_cancel_backend(pid) from pg_stat_activity where wait_event = 'SyncRep'`) > 0
		})
		if err := <-answer; !errors.Is(err, ErrNotDurable) {
			t.Fatalf("after a cancelled wait: %v", err)
		}

		pair.Failover()
		if got := rows(open(), `select from facts`); got != round+1 {
			t.Fatalf("%d rows after %d failovers", got, round+1)
		}
	}
}
