package mover

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/jackc/pgx/v5"

	"ringside/internal/each"
	"ringside/internal/pgcatalog/fetch"
)

// rowSet is some rows of a table. Moves, distributions, repairs and reference tables copy and compare rows through it.
type rowSet struct {
	table *table
	where string
	// generated makes the hashes cover generated columns too, which each shard computes by itself.
	generated bool
}

// rowsWhere returns the rows that meet a condition.
func (t *table) rowsWhere(condition string) rowSet { return rowSet{table: t, where: condition} }

// allRows returns all rows of a reference table.
func (r *reference) allRows() rowSet { return rowSet{table: &r.table, where: "true", generated: true} }

// selecting returns the query for some expressions of each row.
func (r rowSet) selecting(list string) string {
	return "select " + list + " from " + r.table.Name + " where " + r.where
}

// rowText is an expression for the text of some columns of a row.
func rowText(prefix string, columns []column) string {
	names := each.Map(columns, func(c column) string { return prefix + c.Name })
	return "row(" + strings.Join(names, ", ") + ")::text"
}

// hash is an expression for the hash of a row.
func (r rowSet) hash() string {
	columns := r.table.stored()
	if r.generated {
		columns = r.table.Columns
	}
	return "pg_catalog.hashtextextended(" + rowText("", columns) + ", 0)"
}

// checksum is what two shards must agree on: the number of rows, and a sum that does not depend on their order.
type checksum struct {
	rows int64
	sum  string
}

// aggregates are the expressions for the fields of a checksum.
func (r rowSet) aggregates() string { return "count(*), coalesce(sum(" + r.hash() + "), 0)::text" }

// checksum prepares no statement, and neither do checksumsBy and hashes: no set of rows comes twice.
func (r rowSet) checksum(ctx context.Context, q querier) (c checksum, err error) {
	err = q.QueryRow(ctx, r.selecting(r.aggregates()), pgx.QueryExecModeExec).Scan(&c.rows, &c.sum)
	return c, err
}

// checksumsBy returns a checksum for each value of an expression.
func (r rowSet) checksumsBy(ctx context.Context, conn *pgx.Conn, by string) (map[uint16]checksum, error) {
	rows, _ := conn.Query(ctx, r.selecting(by+", "+r.aggregates())+" group by 1", pgx.QueryExecModeExec)
	out := map[uint16]checksum{}
	var value uint16
	var c checksum
	_, err := pgx.ForEachRow(rows, []any{&value, &c.rows, &c.sum}, func() error { // it has the error of Query too
		out[value] = c
		return nil
	})
	return out, err
}

// hashes returns the hash of each row, by its key as ringside.noted_key writes it.
func (r rowSet) hashes(ctx context.Context, conn *pgx.Conn) (map[string]int64, error) {
	list := fmt.Sprintf(`pg_catalog.jsonb_build_array(%s)::text, %s`, r.table.keyTexts(), r.hash())
	rows, _ := conn.Query(ctx, r.selecting(list), pgx.QueryExecModeExec)
	return fetch.Pairs[string, int64](rows) // it has the error of Query too
}

func (r rowSet) copyOut() string { return "copy (" + r.selecting(r.table.columns()) + ") to stdout" }

func (r rowSet) copyIn(into string) string {
	return "copy " + into + " (" + r.table.columns() + ") from stdin"
}

// streamBuffer is how many bytes of rows go to the destination together. The source hands them over one by one; passed
// on like that, each would cost a packet, and a wake-up here and there.
const streamBuffer = 32 << 10

// copy streams the rows from one shard into a table of another. It wraps an error of the former in a *sourceError.
func (r rowSet) copy(ctx context.Context, from, to *pgx.Conn, into string) (rows, bytes int64, err error) {
	pipe, w := io.Pipe()
	counted := &counter{w: w}
	read := make(chan error, 1)
	go func() {
		gathered := bufio.NewWriterSize(counted, streamBuffer)
		_, err := from.PgConn().CopyTo(ctx, gathered, r.copyOut())
		if err == nil {
			err = gathered.Flush()
		}
		w.CloseWithError(err)
		read <- err
	}()
	tag, err := to.PgConn().CopyFrom(ctx, pipe, r.copyIn(into))
	pipe.CloseWithError(io.ErrClosedPipe) // if the destination has refused, the source is not to wait for it
	if readErr := <-read; readErr != nil && (err == nil || code(readErr) != "") {
		err = &sourceError{readErr}
	}
	return tag.RowsAffected(), counted.n, err
}

type counter struct {
	w io.Writer
	n int64
}

func (c *counter) Write(p []byte) (int, error) {
	n, err := c.w.Write(p)
	c.n += int64(n)
	return n, err
}
