package compat

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"

	"ringside/internal/rig"
)

// query returns the single text column of the statements' rows.
func query(t *testing.T, dsn string, statements ...string) []string {
	t.Helper()
	texts, err := tryQuery(t.Context(), dsn, statements...)
	if err != nil {
		t.Fatal(err)
	}
	return texts
}

// tryQuery runs statements on one connection, and returns the single text column of all their rows.
func tryQuery(ctx context.Context, dsn string, statements ...string) (texts []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, rig.Limit)
	defer cancel()
	conn, err := pgx.Connect(ctx, dsn)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, conn.Close(ctx)) }()
	for _, statement := range statements {
		found, _ := conn.Query(ctx, statement) // AppendRows returns its error
		if texts, err = pgx.AppendRows(texts, found, pgx.RowTo[string]); err != nil {
			return nil, fmt.Errorf("%s: %w", statement, err)
		}
	}
	return texts, nil
}

// sampleFunction is one that every release has. See wantKept.
const sampleFunction = "s2: function ringside.attach(tbl regclass, shard_by name) returns void"

// sqlFunctions lists the ways to call those functions of schema ringside that the manual shows, on each shard.
// Parameters with defaults give a line for each number of arguments, so a function may gain them.
func sqlFunctions(t *testing.T, c *cluster) set {
	t.Helper()
	const statement = `
select format('function ringside.%s(%s) returns %s', proname,
	array_to_string((string_to_array(pg_get_function_identity_arguments(oid), ', '))[1:n], ', '),
	pg_get_function_result(oid))
from pg_proc, generate_series(pronargs::int - pronargdefaults, pronargs::int) n
where pronamespace = 'ringside'::regnamespace and proname in ('attach', 'incarnation_id', 'vnode')`
	functions := set{}
	for _, shard := range c.Shards {
		for _, function := range query(t, shard.DSN(), statement) {
			functions[shard.Name+": "+function] = true
		}
	}
	return functions
}
