package origin

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"ringside/internal/each"
	"ringside/internal/pgcatalog"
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
		if all, err = inspectTables(ctx, conn, queries); code(err) == codeNotPermitted {
			err = fmt.Errorf("%w: grant the role of the table's owner to the role of the dsn", err)
		}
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
	names := each.Map(queries, func(q TableQuery) string { return q.Table })
	db, err := fetch.Definitions(ctx, conn, fetch.Parts{Guards: true, Only: names})
	if err != nil {
		return nil, err
	}
	var tables []*pgcatalog.Table
	var columns []string
	for _, q := range queries {
		tables, columns = append(tables, db.Find(q.Table)), append(columns, q.Sample)
	}
	samples, err := fetch.Samples(ctx, conn, tables, columns)
	if err != nil {
		return nil, err
	}
	all := make([]TableFacts, len(queries))
	for i, t := range tables {
		if t != nil {
			all[i] = tableFacts(db, t, samples[i])
		}
	}
	return all, nil
}

// tableFacts is pure.
func tableFacts(db *pgcatalog.Definitions, t *pgcatalog.Table, sample fetch.Sample) TableFacts {
	f := TableFacts{
		Name: t.Plain(), Visible: db.Visible(t), Root: t.Root().Plain(), Estimate: t.Rows(),
		HasRows: sample.HasRows, Sample: sample.Values,
	}
	if g := t.Root().Guard; g != nil {
		f.GuardedBy = g.Column
	}
	for _, c := range t.Columns {
		f.Columns = append(f.Columns, c.Name)
	}
	for _, k := range slices.Concat(t.ForeignKeys, t.Referrers) {
		f.ForeignKeys = append(f.ForeignKeys, k.Name)
	}
	slices.Sort(f.ForeignKeys)
	f.ForeignKeys = slices.Compact(f.ForeignKeys)
	return f
}
