package fetch

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgcatalog"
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

// Facts answers queries about some tables of db. It reads their guards and rows, and so waits for their migrations.
func Facts(ctx context.Context, conn *pgx.Conn, db *pgcatalog.Definitions, queries []TableQuery) ([]TableFacts, error) {
	var tables []*pgcatalog.Table
	var names, columns []string
	for _, q := range queries {
		tables = append(tables, db.Find(q.Table))
		names = append(names, q.Table)
		columns = append(columns, q.Sample)
	}
	if err := readGuards(ctx, conn, db, Parts{Only: names}); err != nil {
		return nil, err
	}
	samples, err := Samples(ctx, conn, tables, columns)
	if pgcatalog.SQLState(err) == "42501" {
		return nil, fmt.Errorf("%w: grant the role of the table's owner to the role of the dsn", err)
	}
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
func tableFacts(db *pgcatalog.Definitions, t *pgcatalog.Table, sample Sample) TableFacts {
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

// Pairs reads rows of a key and a value. Its error includes that of the query.
func Pairs[K comparable, V string | int64 | uint32](rows pgx.Rows) (map[K]V, error) {
	pairs := map[K]V{}
	var key K
	var value V
	_, err := pgx.ForEachRow(rows, []any{&key, &value}, func() error {
		pairs[key] = value
		return nil
	})
	return pairs, err
}
