package main

import (
	"context"
	"fmt"
	"hash"
	"hash/fnv"
	"math/rand/v2"
	"strings"

	"github.com/jackc/pgx/v5"

	"ringside/loadtest/internal/bench"
)

// clientName is the application_name by which a serverMeter tells the clients' sessions from ringside's own.
const clientName = "sqlcost"

// A client sends prepared statements one after the other, as an ORM does. Clients with equal seeds draw equal numbers.
type client struct {
	conn       *pgx.Conn
	random     *rand.Rand
	answers    hash.Hash64 // of all rows so far
	statements int
	reads      int   // the SELECTs among the statements
	err        error // the first; the client sends no statement after it
}

// newClient opens a connection that r closes. dsn is a URL with a query.
func newClient(ctx context.Context, r *bench.Runner, dsn string, seed int) (*client, error) {
	conn, err := r.Connect(ctx, dsn+"&application_name="+clientName)
	return &client{conn: conn, random: rand.New(rand.NewPCG(1, uint64(seed))), answers: fnv.New64()}, err
}

// draw returns a number from 1 to n, each as often as any other.
func (c *client) draw(n int) int { return 1 + c.random.IntN(n) }

func (c *client) ask(ctx context.Context, sql string, args ...any) {
	c.query(ctx, sql, args, func(pgx.Rows) {})
}

// askIDs returns the first column of the answer.
func (c *client) askIDs(ctx context.Context, sql string, args ...any) (ids []int) {
	c.query(ctx, sql, args, func(row pgx.Rows) {
		var id int
		targets := make([]any, len(row.RawValues())) // Scan skips those that are nil
		targets[0] = &id
		_ = row.Scan(targets...) // row keeps the error
		ids = append(ids, id)
	})
	return ids
}

// askID is askIDs for an answer that must have one row.
func (c *client) askID(ctx context.Context, sql string, args ...any) int {
	ids := c.askIDs(ctx, sql, args...)
	if len(ids) == 1 {
		return ids[0]
	}
	if c.err == nil {
		c.err = fmt.Errorf("%s: %d rows in place of one", sql, len(ids))
	}
	return 0
}

func (c *client) query(ctx context.Context, sql string, args []any, visit func(pgx.Rows)) {
	if c.err != nil {
		return
	}
	c.statements++
	if strings.HasPrefix(sql, "select") {
		c.reads++
	}
	rows, _ := c.conn.Query(ctx, sql, args...) // rows has the error
	for rows.Next() {
		for _, value := range rows.RawValues() {
			fmt.Fprintf(c.answers, "%d:%s", len(value), value)
		}
		visit(rows)
	}
	if err := rows.Err(); err != nil {
		c.err = fmt.Errorf("%s: %w", sql, err)
	}
}

// repeat calls send so many times, without a pause.
func (c *client) repeat(times int, send func()) error {
	for i := 0; i < times && c.err == nil; i++ {
		send()
	}
	return c.err
}
