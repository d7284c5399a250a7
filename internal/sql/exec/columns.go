package exec

import (
	"slices"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/plan/scatter"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/syntax"
	"ringside/internal/sql/wire"
)

// confirmColumns checks that the tables of a plan have the columns that it has spelled out. Otherwise:
//
//  1. A migration adds a column to a table and to its archive, and commits.
//  2. Before this sidecar has the new schema, it plans INSERT INTO archive SELECT * by the old columns.
//  3. The archive gets the rows without that column's values.
//
// The descriptions lock the tables on the home shard, so no migration can follow before the transaction ends.
func (x *Execution) confirmColumns(p *scatter.GenericPlan) error {
	described := make([]*Cursor, len(p.Relations))
	for i, table := range p.Relations {
		sql := "select * from " + syntax.Quote(table.Schema, table.Name)
		described[i] = x.home.Describe(&wire.Statement{SQL: []byte(sql)})
	}
	if err := x.Sessions.Settle(x.home); err != nil {
		return err
	}
	sameName := func(a pgcatalog.Column, b wire.Column) bool {
		return a.Name == string(b.Name) || !x.dialect.UTF8 && !syntax.IsASCII([]byte(a.Name)) // b is in the client's encoding
	}
	for i, table := range p.Relations {
		if !slices.EqualFunc(table.Columns, described[i].columns, sameName) {
			x.Sessions.RenewSchema(x.schema)
			return sqlerr.Conflict(x.home.Shard(), "a migration has changed the columns of %s", table.Name)
		}
	}
	return nil
}
