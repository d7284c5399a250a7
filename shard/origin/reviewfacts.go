package origin

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// HostFacts are the facts behind Warnings, for a caller that words them itself. Names are quoted.
type HostFacts struct {
	CreatesInSchema bool     // the role's new tables land in the schema ringside
	Strays          []string // the application's tables there
	Publications    []string // those FOR ALL TABLES
}

// ReadHost reads a database that need not be a shard yet. It changes nothing.
func ReadHost(ctx context.Context, conn *pgx.Conn) (h HostFacts, err error) {
	err = conn.QueryRow(ctx, hostSQL).Scan(nil, nil, &h.CreatesInSchema, &h.Strays, &h.Publications)
	return h, err
}

// InspectTable is InspectTables for one table, over a connection of the caller's.
func InspectTable(ctx context.Context, conn *pgx.Conn, q TableQuery) (TableFacts, error) {
	all, err := inspectTables(ctx, conn, []TableQuery{q})
	if err != nil {
		return TableFacts{}, err
	}
	return all[0], nil
}

// IsRowSecurity reports whether a limit of a keyspace is that row security may hide its rows.
func (e *TableError) IsRowSecurity() bool { return e.Reason == reasonHidden }

// IsRules reports whether a limit of a keyspace is that its table has rules.
func (e *TableError) IsRules() bool { return e.Reason == reasonRules }
