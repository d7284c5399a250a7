package origin

import (
	"context"

	"github.com/jackc/pgx/v5"

	"ringside/internal/each"
	"ringside/internal/pgcatalog/fetch"
	"ringside/internal/pgpool"
)

// TableQuery asks about one table.
type TableQuery struct {
	Table  string // name or schema.name, unquoted
	Sample string // the column of which some values are wanted; empty: none
}

// TableFacts is what one database says of a table. The zero value means that it has no such table.
type TableFacts struct {
	Name        string // schema.name, unquoted
	Visible     bool   // its name without the schema leads to it too
	Root        string // of its partition tree, which may be the table itself
	GuardedBy   string // the shard key of the guard on Root; empty: there is no guard
	Columns     []string
	ForeignKeys []string // from it or to it
	Estimate    int64    // of its rows
	HasRows     bool
	Sample      []string // the texts of some values of TableQuery.Sample
}

// InspectTables answers queries from a primary's database, which need not be a shard yet. It opens one connection,
// outside of any budget, and takes 15 s at most. The error shows no secret of the DSN.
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
	conf, err := pgpool.Configure(dsn, pgpool.Options{
		ApplicationName: "ringside tables", ForceApplicationName: true, ConnectTimeout: readConnectTimeout, UTF8: true,
	})
	if err != nil {
		return err
	}
	conf.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec // the DSN may name a pooler
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	conn, err := pgx.ConnectConfig(ctx, conf.ConnConfig)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }() // it has only read
	return read(ctx, conn)
}

func inspectTables(ctx context.Context, conn *pgx.Conn, queries []TableQuery) ([]TableFacts, error) {
	db, err := fetch.Definitions(ctx, conn, fetch.Parts{})
	if err != nil {
		return nil, err
	}
	facts, err := fetch.Facts(ctx, conn, db, each.Map(queries, func(q TableQuery) fetch.TableQuery { return fetch.TableQuery(q) }))
	return each.Map(facts, func(f fetch.TableFacts) TableFacts { return TableFacts(f) }), err
}
