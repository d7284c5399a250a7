package mover

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"ringside/internal/check"
	"ringside/internal/pgcatalog"
	"ringside/internal/pgcatalog/fetch"
	"ringside/internal/pgpool"
	"ringside/shard/internal/standby"
)

// requireFunctions refuses a move that would get stuck on a function which the server withholds.
func requireFunctions(ctx context.Context, conn *pgx.Conn) error {
	withheld, err := fetch.Withheld(ctx, conn, pgcatalog.MessageTrialSQL())
	if err == nil && len(withheld) == 0 {
		withheld, err = fetch.Withheld(ctx, conn, pgcatalog.TrialsSQL())
	}
	if err != nil {
		return err
	}
	if found := check.Withheld(withheld, pgcatalog.Moves); found != nil {
		return errors.New(found[0].String())
	}
	if lacking := withheld.From(pgcatalog.Standbys); lacking != nil {
		if _, err := standby.List(ctx, conn); err != nil {
			return fmt.Errorf("its standbys cannot be listed (%w): %s", err, lacking.Cure())
		}
	}
	return nil
}

func databaseSize(ctx context.Context, conn *pgx.Conn) (bytes int64, err error) {
	err = pgpool.FirstOffered(conn, func(sql string) error { return conn.QueryRow(ctx, sql).Scan(&bytes) },
		`select pg_catalog.pg_database_size(pg_catalog.current_database())`,
		`select sum(relpages) * pg_catalog.current_setting('block_size')::int from pg_catalog.pg_class`)
	return bytes, err
}
