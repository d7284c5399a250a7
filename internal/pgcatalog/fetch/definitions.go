package fetch

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgcatalog"
)

// Parts says what Definitions reads besides the tables and the role's rights.
type Parts struct {
	// Guards reads Table.Guard, if the database has the schema ringside for it. That waits for a migration that has
	// locked a sharded table. With IfFree, the guards are left out if the session's lock_timeout ends the wait.
	Guards, IfFree bool
	// Rules reads Table.Rules of the guarded tables, or else of those in Only. That waits for a migration too.
	Rules bool
	// Only limits Guards and Rules to the named tables and their roots, unless it is nil.
	Only []string
	// Code reads Definitions.Code, for the rules about triggers and functions.
	// With IfRun, it is left out if no change of a table runs any code.
	Code, IfRun bool
}

// tables applies Only.
func (p Parts) tables(d *pgcatalog.Definitions) (tables []*pgcatalog.Table) {
	if p.Only == nil {
		return d.Tables
	}
	for _, name := range p.Only {
		if t := d.Find(name); t != nil {
			tables = append(tables, t, t.Root())
		}
	}
	return tables
}

const (
	// ownPath keeps the application's objects from standing in for the server's.
	ownPath = `set local search_path = pg_catalog, pg_temp`
	// The planner's guess at these statements is high enough for JIT, which takes longer than they do.
	settings = `select from pg_catalog.set_config('jit', 'off', true) a,
	pg_catalog.set_config('bytea_output', 'hex', true) b, pg_catalog.set_config('quote_all_identifiers', 'off', true) c`
)

// Definitions describes the tables and the rights of the session's role. The session may be in a transaction, which
// keeps its settings, and behind a transaction pooler.
func Definitions(ctx context.Context, conn *pgx.Conn, parts Parts) (*pgcatalog.Definitions, error) {
	values, err := undone(ctx, conn, ownPath, pgcatalog.DefinitionsSQL)
	if err != nil {
		return nil, err
	}
	d, err := pgcatalog.Decode(bytea(values[0]))
	if err != nil {
		return nil, err
	}
	if parts.Code {
		if err := readCode(ctx, conn, d, parts); err != nil {
			return nil, fmt.Errorf("the description of the functions: %w", err)
		}
	}
	// The rights come later, so that they are known of each table that is described and still there.
	access, err := undone(ctx, conn, pgcatalog.AccessSQL)
	if err != nil {
		return nil, err
	}
	if err := d.DecodeAccess(access[0]); err != nil {
		return nil, err
	}
	d.Role.MayMute, err = mayMute(ctx, conn)
	if err == nil && parts.Guards {
		err = readGuards(ctx, conn, d, parts)
	}
	if err == nil && parts.Rules {
		err = readRules(ctx, conn, d, parts)
	}
	return d, err
}

func readRules(ctx context.Context, conn *pgx.Conn, d *pgcatalog.Definitions, parts Parts) error {
	var oids []string
	for _, t := range parts.tables(d) {
		if t.HasGuard || parts.Only != nil {
			oids = append(oids, fmt.Sprint(t.OID))
		}
	}
	if len(oids) == 0 {
		return nil
	}
	values, err := undone(ctx, conn, ownPath, pgcatalog.RulesSettingsSQL,
		strings.Replace(pgcatalog.RulesSQL, "$1", textArray(oids), 1))
	if err != nil {
		return err
	}
	return d.DecodeRules(values[0])
}

func readCode(ctx context.Context, conn *pgx.Conn, d *pgcatalog.Definitions, parts Parts) error {
	if parts.IfRun {
		if runs, err := holds(ctx, conn, pgcatalog.RunsCodeSQL); !runs {
			return err
		}
	}
	values, err := undone(ctx, conn, ownPath, pgcatalog.ClientSQL)
	if err != nil {
		return err
	}
	return json.Unmarshal(bytea(values[0]), &d.Code)
}

// holds runs a query that gives a boolean.
func holds(ctx context.Context, conn *pgx.Conn, sql string) (bool, error) {
	values, err := undone(ctx, conn, ownPath, sql)
	return err == nil && string(values[0]) == "t", err
}

func readGuards(ctx context.Context, conn *pgx.Conn, d *pgcatalog.Definitions, parts Parts) error {
	var oids []string
	for _, t := range parts.tables(d) {
		if t.HasGuard || t.IsTable() && !t.Partition && t.Column(pgcatalog.StoredVnode) != nil {
			oids = append(oids, fmt.Sprint(t.OID))
		}
	}
	if len(oids) == 0 {
		return nil
	}
	if readable, err := holds(ctx, conn, pgcatalog.HasGuardsSQL); !readable {
		return err
	}
	values, err := undone(ctx, conn, ownPath, strings.Replace(pgcatalog.GuardsSQL, "$1", textArray(oids), 1))
	switch {
	case err == nil:
		return d.DecodeGuards(values[0])
	case parts.IfFree && pgcatalog.SQLState(err) == "55P03":
		return nil
	}
	return err
}

// mayMute tries whether the role may set session_replication_role. Managed services grant that by hooks of their own,
// which has_parameter_privilege does not see, and PostgreSQL 14 lacks that function. The attempt is made in a block
// that catches the refusal, which would otherwise be in the server's log each time.
func mayMute(ctx context.Context, conn *pgx.Conn) (bool, error) {
	values, err := undone(ctx, conn, `do $$ begin
	set local session_replication_role = replica;
	set local ringside.muted = on;
exception when insufficient_privilege then
	set local ringside.muted = off;
end $$`, `select pg_catalog.current_setting('ringside.muted')`)
	if pgcatalog.SQLState(err) == "42501" { // the role may not use PL/pgSQL
		return false, nil
	}
	return err == nil && string(values[0]) == "on", err
}

// undone runs statements in one round trip, and takes back their settings. It returns the first value of each one that
// has given one.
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
		if len(r.Rows) > 0 && len(r.Rows[0]) > 0 {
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

var arrayQuoter, textQuoter = strings.NewReplacer(`\`, `\\`, `"`, `\"`), strings.NewReplacer(`\`, `\\`, `'`, `''`)

// textArray writes the literal of an array, whatever standard_conforming_strings is.
func textArray(texts []string) string {
	quoted := make([]string, len(texts))
	for i, text := range texts {
		quoted[i] = `"` + arrayQuoter.Replace(text) + `"`
	}
	return "E'{" + textQuoter.Replace(strings.Join(quoted, ",")) + "}'"
}
