package fetch

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/pgcatalog"
)

// Parts says what Definitions reads besides the tables and the role's rights.
type Parts struct {
	// Guards reads Table.Guard, if the database has the schema ringside for it.
	Guards bool
	// Code reads Definitions.Code, for the rules about triggers and functions.
	Code bool
}

// All are the parts that the commands judge a shard by.
var All = Parts{Guards: true, Code: true}

const (
	// ownPath keeps the application's objects from standing in for the server's.
	ownPath = `set local search_path = pg_catalog, pg_temp`
	// The planner's guess at these statements is high enough for JIT, which takes longer than they do.
	settings = `set local jit = off; set local bytea_output = hex; set local quote_all_identifiers = off`

	hasGuardsSQL = `select exists (select from pg_class c join pg_namespace n on n.oid = c.relnamespace
	where (n.nspname, c.relname) = ('ringside', 'sharded_table') and has_schema_privilege(n.oid, 'usage'))`
)

// Definitions describes the tables and the rights of the session's role. The session may be in a transaction, which
// keeps its settings, and behind a transaction pooler.
func Definitions(ctx context.Context, conn *pgx.Conn, parts Parts) (*pgcatalog.Definitions, error) {
	// The rights come last, so that they are known of each table that is described and still there.
	statements := []string{ownPath, pgcatalog.DefinitionsSQL, hasGuardsSQL}
	if parts.Code {
		statements = append(statements, pgcatalog.ClientSQL)
	}
	values, err := undone(ctx, conn, statements...)
	if err != nil {
		return nil, err
	}
	d, err := pgcatalog.Decode(bytea(values[0]))
	if err != nil {
		return nil, err
	}
	if parts.Code {
		if err := json.Unmarshal(bytea(values[2]), &d.Code); err != nil {
			return nil, fmt.Errorf("the description of the functions: %w", err)
		}
	}
	statements = []string{pgcatalog.AccessSQL}
	if parts.Guards && string(values[1]) == "t" {
		statements = append(statements, ownPath, pgcatalog.GuardsSQL)
	}
	if values, err = undone(ctx, conn, statements...); err != nil {
		return nil, err
	}
	if err = d.DecodeAccess(values[0]); err == nil && len(values) > 1 {
		err = d.DecodeGuards(values[1])
	}
	if err == nil {
		d.Role.MayMute, err = MayMute(ctx, conn)
	}
	return d, err
}

// MayMute tries whether the role may set session_replication_role. Managed services grant that by hooks of their own,
// which has_parameter_privilege does not see, and PostgreSQL 14 lacks that function. The attempt is made in a block that
// catches the refusal, which would otherwise be in the server's log each time.
func MayMute(ctx context.Context, conn *pgx.Conn) (bool, error) {
	values, err := undone(ctx, conn,
		`do $$ begin set local session_replication_role = replica; exception when insufficient_privilege then end $$`,
		`show session_replication_role`)
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok && pg.Code == "42501" { // the role may not use PL/pgSQL
		return false, nil
	}
	return err == nil && string(values[0]) == "replica", err
}

// undone runs statements in one round trip, and takes back their settings. It returns the first value of each one that
// has given a row.
func undone(ctx context.Context, conn *pgx.Conn, statements ...string) (values [][]byte, err error) {
	begin, undo := `begin read only`, `rollback`
	if conn.PgConn().TxStatus() != 'I' {
		begin, undo = `savepoint ringside_fetch`, `rollback to ringside_fetch; release ringside_fetch`
	}
	sql := begin + "; " + settings + ";\n" + strings.Join(statements, ";\n") + "; " + undo
	results, err := conn.PgConn().Exec(ctx, sql).ReadAll()
	if err != nil {
		if conn.PgConn().TxStatus() == 'E' {
			_, _ = conn.Exec(ctx, undo) // err is the cause, and a session that fails here fails its next statement too
		}
		return nil, err
	}
	for _, r := range results {
		if len(r.Rows) > 0 {
			values = append(values, r.Rows[0][0])
		}
	}
	return values, nil
}

// bytea decodes the text of a bytea. What is malformed fails as JSON.
func bytea(text []byte) []byte {
	value, _ := hex.AppendDecode(nil, text[min(2, len(text)):])
	return value
}
