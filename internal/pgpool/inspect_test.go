package pgpool_test

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgpool"
	"ringside/internal/rig"
)

func TestAnInspectionGetsMoreTimeUntilTheServerIsSilent(t *testing.T) {
	t.Parallel()
	relay, dsn := rig.RelayDSN(t, rig.Postgres(t).Database(t), nil)
	defer relay.Cut()
	o := pgpool.Options{StatementTimeout: time.Second, ConnectTimeout: 5 * time.Second}
	rig.Must(t, pgpool.Inspect(t.Context(), dsn, o, func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, "select pg_sleep(1.1)")
		return err
	}))
	err := pgpool.Inspect(t.Context(), dsn, o, func(ctx context.Context, conn *pgx.Conn) error {
		relay.Hold(rig.ToServer, rig.ToClient)
		return conn.Ping(ctx)
	})
	if !pgpool.IsTimeout(err) {
		t.Errorf("a silent server gives %v", err)
	}
}
