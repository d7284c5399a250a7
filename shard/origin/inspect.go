package origin

import (
	"context"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgcatalog/fetch"
	"ringside/internal/pgpool"
)

// TableQuery asks about one table.
type TableQuery = fetch.TableQuery

// TableFacts is what one database says of a table. The zero value means that it has no such table.
type TableFacts = fetch.TableFacts

// InspectTables answers queries from a primary's database, which need not be a shard yet. It opens one connection,
// outside of any budget (pgpool.Inspect). The error shows no secret of the DSN.
func InspectTables(ctx context.Context, dsn string, queries []TableQuery) ([]TableFacts, error) {
	var all []TableFacts
	err := inspect(ctx, dsn, func(ctx context.Context, conn *pgx.Conn) (err error) {
		all, err = inspectTables(ctx, conn, queries)
		return err
	})
	return all, err
}

// inspect calls read with a connection of its own.
func inspect(ctx context.Context, dsn string, read func(context.Context, *pgx.Conn) error) error {
	return pgpool.Inspect(ctx, dsn, pgpool.Options{
		ApplicationName: "ringside tables", ForceApplicationName: true, ConnectTimeout: readConnectTimeout, UTF8: true,
		StatementTimeout: readTimeout, LockTimeout: readTimeout - readConnectTimeout,
		Unprepared: true, // the DSN may name a pooler
	}, read)
}

func inspectTables(ctx context.Context, conn *pgx.Conn, queries []TableQuery) ([]TableFacts, error) {
	db, err := fetch.Definitions(ctx, conn, fetch.Parts{})
	if err != nil {
		return nil, err
	}
	return fetch.Facts(ctx, conn, db, queries)
}
