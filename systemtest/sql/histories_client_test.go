package sql

import (
	"context"
	"fmt"
	"math/rand/v2"
	"regexp"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/rig"
)

// A seededClient sends statements by a protocol that it draws each time. It keeps its first error and then sends
// nothing more, so that a workload reads as its SQL does. One goroutine at a time may use it.
type seededClient struct {
	conn   *client
	index  int // among the clients of its workload
	random *rand.Rand
	err    error
	recent []string // the last requests with their answers, for the report of a failure
}

// send sends the statements in one request, as a single Query or as a pipeline. It returns the rows of the last one.
func (c *seededClient) send(statements ...string) (rows string) {
	if c.err != nil {
		return ""
	}
	text := strings.Join(statements, "; ")
	if c.random.IntN(2) == 0 {
		rows, c.err = c.conn.try(text)
	} else {
		rows, c.err = c.pipeline(statements)
		text += " (prepared)"
	}
	const kept = 8
	c.recent = append(c.recent[max(0, len(c.recent)-kept):], fmt.Sprintf("%s -> %q", text, rows))
	return rows
}

// sendEach is send with a request for each statement.
func (c *seededClient) sendEach(statements ...string) (rows string) {
	for _, sql := range statements {
		rows = c.send(sql)
	}
	return rows
}

var equatedNumber = regexp.MustCompile(`= \d+`)

// pipeline runs prepared statements before one Sync. Each number after an equals sign becomes a parameter.
func (c *seededClient) pipeline(statements []string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), rig.Limit)
	defer cancel()
	var batch pgconn.Batch
	for _, sql := range statements {
		var values [][]byte
		sql = equatedNumber.ReplaceAllStringFunc(sql, func(match string) string {
			values = append(values, []byte(strings.TrimPrefix(match, "= ")))
			return fmt.Sprint("= $", len(values))
		})
		prepared, err := c.conn.Prepare(ctx, sql, sql) // once for each text
		if err != nil {
			return "", err
		}
		batch.ExecPrepared(prepared.Name, values, nil, nil)
	}
	results, err := c.conn.PgConn().ExecBatch(ctx, &batch).ReadAll()
	if err != nil || len(results) == 0 {
		return "", err
	}
	var lines []string
	for _, row := range results[len(results)-1].Rows {
		lines = append(lines, rowText(row))
	}
	return strings.Join(lines, "\n"), nil
}

// require fails the client unless an invariant holds.
func (c *seededClient) require(holds bool, invariant string) {
	if c.err == nil && !holds {
		c.err = fmt.Errorf("broken invariant: %s", invariant)
	}
}

// numbers returns the values of an answer, and at least one.
func (c *seededClient) numbers(rows string) (values []int64) {
	for text := range strings.SplitSeq(strings.ReplaceAll(rows, "\n", "|"), "|") {
		n, err := strconv.ParseInt(text, 10, 64)
		c.require(err == nil, "a committed row is found")
		values = append(values, n)
	}
	return values
}

// sameNumber returns the value that all rows of an answer must have.
func (c *seededClient) sameNumber(rows, invariant string) int64 {
	values := c.numbers(rows)
	for _, n := range values {
		c.require(n == values[0], invariant)
	}
	return values[0]
}

// failure returns the client's error with the requests that have led to it. It disconnects a client that has failed,
// since others may wait for its locks.
func (c *seededClient) failure() error {
	if c.err == nil {
		return nil
	}
	c.conn.close()
	return fmt.Errorf("client %d: %w\n\t%s", c.index, c.err, strings.Join(c.recent, "\n\t"))
}
