package sql

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/rig"
)

// A client is a connection by pgx, to an endpoint or a shard. Its methods send a statement without arguments by the
// simple protocol, and one with arguments as pgx does by default: prepared under a name.
type client struct {
	*pgx.Conn
	t testing.TB
}

// connect returns a client that is closed at the end of the test.
func connect(t testing.TB, dsn string) *client {
	t.Helper()
	c := &client{rig.Connect(t, dsn), t}
	t.Cleanup(c.close)
	return c
}

// close may be called again.
func (c *client) close() {
	ctx, cancel := context.WithTimeout(context.Background(), rig.Limit)
	defer cancel()
	_ = c.Close(ctx) // the test may have broken the connection
	<-c.PgConn().CleanupDone()
}

// try returns the rows of the last statement as text: "1|a\n2|NULL". Any one goroutine may call it.
func (c *client) try(sql string, args ...any) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), rig.Limit) // it also works in a test's clean-up
	defer cancel()
	var lines []string
	if len(args) == 0 {
		results, err := c.PgConn().Exec(ctx, sql).ReadAll()
		if len(results) > 0 {
			for _, row := range results[len(results)-1].Rows {
				lines = append(lines, rowText(row))
			}
		}
		return strings.Join(lines, "\n"), err
	}
	rows, _ := c.Query(ctx, sql, append([]any{pgx.QueryResultFormats{pgx.TextFormatCode}}, args...)...) // see Err
	for rows.Next() {
		lines = append(lines, rowText(rows.RawValues()))
	}
	return strings.Join(lines, "\n"), rows.Err()
}

func rowText(values [][]byte) string {
	texts := make([]string, len(values))
	for i, value := range values {
		if texts[i] = string(value); value == nil {
			texts[i] = "NULL"
		}
	}
	return strings.Join(texts, "|")
}

// exec is try for a statement that has to succeed.
func (c *client) exec(sql string, args ...any) string {
	c.t.Helper()
	rows, err := c.try(sql, args...)
	if err != nil {
		c.t.Fatalf("%.300s: %v", sql, err)
	}
	return rows
}

// want fails unless the statement gives these rows.
func (c *client) want(rows, sql string, args ...any) {
	c.t.Helper()
	rig.Must(c.t, differ(sql, c.exec(sql, args...), rows))
}

// await repeats the statement until it gives these rows.
func (c *client) await(rows, sql string, args ...any) {
	c.t.Helper()
	rig.Eventually(c.t, func() error { return differ(sql, c.exec(sql, args...), rows) })
}

// wantError fails unless the statement fails with this SQLSTATE, and returns the error.
func (c *client) wantError(code, sql string, args ...any) *pgconn.PgError {
	c.t.Helper()
	rows, err := c.try(sql, args...)
	refusal, ok := errors.AsType[*pgconn.PgError](err)
	if !ok || refusal.Code != code {
		c.t.Fatalf("%.300s: got %.300q and %v, want SQLSTATE %s", sql, rows, err, code)
	}
	return refusal
}

// sqlState returns the code of an error that a server or the endpoint has sent, and else "".
func sqlState(err error) string {
	if refusal, ok := errors.AsType[*pgconn.PgError](err); ok {
		return refusal.Code
	}
	return ""
}
