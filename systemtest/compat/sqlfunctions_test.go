package compat

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"
)

// query returns the single text column of a statement's rows.
func query(t *testing.T, dsn, statement string) []string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitLimit)
	defer cancel()
	conn, err := pgx.Connect(ctx, dsn)
	if err != nil {
		t.Fatal(err)
	}
	found, _ := conn.Query(ctx, statement) // CollectRows returns its error
	texts, err := pgx.CollectRows(found, pgx.RowTo[string])
	if err := errors.Join(err, conn.Close(ctx)); err != nil {
		t.Fatalf("%s: %v", statement, err)
	}
	return texts
}

const sampleFunction = "s2: function ringside.attach(tbl regclass, shard_by name) returns void"

// sqlFunctions lists the ways to call a function of schema ringside, on each shard; s1 holds the catalog too.
// Parameters with defaults give a line for each number of arguments, so a function may gain them.
func sqlFunctions(t *testing.T, c *cluster) set {
	t.Helper()
	const statement = `
select format('function ringside.%s(%s) returns %s', proname,
	array_to_string((string_to_array(pg_get_function_identity_arguments(oid), ', '))[1:n], ', '),
	pg_get_function_result(oid))
from pg_proc, generate_series(pronargs::int - pronargdefaults, pronargs::int) n
where pronamespace = 'ringside'::regnamespace`
	functions := set{}
	for _, shard := range c.Shards {
		for _, function := range query(t, shard.DSN(), statement) {
			functions[shard.Name+": "+function] = true
		}
	}
	return functions
}
