package pgpool

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
)

func TestTryConnectStaysWithinTheBudget(t *testing.T) {
	db := newDatabase(t)
	watcher := connect(t, db.dsn)
	sessions := func() (n int) {
		const count = `select count(*) from pg_stat_activity where datname = current_database() and application_name = 'try'`
		if err := watcher.QueryRow(context.Background(), count).Scan(&n); err != nil {
			t.Error(err)
		}
		return n
	}
	var free atomic.Bool
	released := make(chan int, 2) // how many sessions the server listed at that moment
	p := newPool(t, db.dsn, Config{Budget: 4, Semaphore: func(context.Context, string, int) (func(), bool) {
		return func() { released <- sessions() }, free.Load()
	}})
	opened := 0
	try := func() error {
		cc, err := pgconn.ParseConfig(db.dsn)
		if err != nil {
			t.Fatal(err)
		}
		cc.RuntimeParams["application_name"] = "try"
		cc.AfterConnect = func(context.Context, *pgconn.PgConn) error {
			if opened++; len(released) > 0 {
				t.Error("the permit was released while the session was open")
			}
			return nil
		}
		return p.TryConnect(t.Context(), cc)
	}

	if err := try(); !errors.Is(err, ErrNoConnectPermit) || opened != 0 {
		t.Fatalf("without a permit: %v, %d sessions", err, opened)
	}
	free.Store(true)
	if err := try(); err != nil || opened != 1 {
		t.Fatalf("with a permit: %v, %d sessions", err, opened)
	}
	if listed := <-released; listed != 0 {
		t.Errorf("the server listed %d sessions when the permit was released", listed)
	}
}
