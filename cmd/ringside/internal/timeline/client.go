package timeline

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/loadtest"
)

// The rows of both queries begin with the author and the id of a post.
const (
	latestSQL = `select p.author, p.id, a.name, p.body from %[2]s p join %[1]s a on a.id = p.author
where p.author = $1 order by p.id desc limit 10`
	profileSQL = `select author, max(id), min(id), count(*) from %[2]s where author = $1 group by author`
	postSQL    = `insert into %[2]s (author, id, body) values ($1, $2, $3)`

	versionColumn = "id"
)

// client is one connection to a SQL port. It alternates between the queries.
type client struct {
	tables *Tables
	url    string
	conn   *pgx.Conn
	reads  int
}

// Client connects the i-th client. The clients are spread evenly over the ports.
func (t *Tables) Client(ctx context.Context, i int) (loadtest.Client, error) {
	url := t.urls[i%len(t.urls)]
	conn, err := connect(ctx, url)
	if err != nil {
		return nil, err
	}
	return &client{tables: t, url: url, conn: conn}, nil
}

// Read returns the id of the author's latest post, as a JSON row. Rows of other authors count for nothing. Only the
// sidecars know whether it was a hit.
func (c *client) Read(ctx context.Context, author uint32) (value []byte, found, hit bool, err error) {
	if err := c.reconnect(ctx); err != nil {
		return nil, false, false, err
	}
	query := latestSQL
	if c.reads%2 == 1 {
		query = profileSQL
	}
	c.reads++
	var by, post, latest int64
	rows, _ := c.conn.Query(ctx, c.tables.statement(query), author) // rows has the error too
	_, err = pgx.ForEachRow(rows, []any{&by, &post, nil, nil}, func() error {
		if by == int64(author) {
			latest = max(latest, post)
		}
		return nil
	})
	return fmt.Appendf(nil, `{%q:%d}`, versionColumn, latest), latest > 0, false, withKind(err)
}

// Write adds a post.
func (c *client) Write(ctx context.Context, author uint32, version int64, body string) error {
	if err := c.reconnect(ctx); err != nil {
		return err
	}
	_, err := c.conn.Exec(ctx, c.tables.statement(postSQL), author, version, body)
	return withKind(err)
}

// Close ends the connection.
func (c *client) Close() { _ = c.conn.Close(context.Background()) } // no request is under way

// reconnect replaces a connection that was lost, or that pgx has closed after a timeout.
func (c *client) reconnect(ctx context.Context) error {
	if !c.conn.IsClosed() {
		return nil
	}
	conn, err := connect(ctx, c.url)
	if err != nil {
		return fmt.Errorf("unconnected (%w)", err)
	}
	c.conn = conn
	return nil
}

// withKind puts the SQLSTATE first, because the report groups errors by their first word.
func withKind(err error) error {
	if err == nil {
		return nil
	}
	if refusal, ok := errors.AsType[*pgconn.PgError](err); ok {
		return fmt.Errorf("%s (%w)", refusal.Code, err)
	}
	return fmt.Errorf("closed (%w)", err)
}
