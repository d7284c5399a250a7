package guest

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"ringside/internal/realpg"
)

// A database is a shard, or a spare that may become one. Its methods act as its owner, past ringside, as psql would.
type database struct {
	realpg.Owned
	c      *cluster
	shard  string // its name in the cluster
	listed string // how the configuration reaches it: `dsn: "..."`, unless a test changes it
}

func (c *cluster) addDatabase() *database {
	c.Helper()
	owned := c.server.OwnedDatabase(c, realpg.OwnedOptions{Replication: !c.plan.withoutReplication})
	d := &database{
		Owned: owned, c: c, shard: fmt.Sprintf("s%d", len(c.databases)+1), listed: fmt.Sprintf("dsn: %q", owned.DSN),
	}
	c.databases = append(c.databases, d)
	return d
}

// connect opens a session that lasts until the test closes it, or ends.
func (c *cluster) connect(dsn string) *pgx.Conn {
	c.Helper()
	conn, err := pgx.Connect(c.Context(), dsn)
	c.must(err)
	c.Cleanup(func() { _ = conn.Close(context.Background()) }) // nothing is left to lose
	return conn
}

// try runs statements in a session of their own, and in one transaction. Any goroutine may call it.
func (d *database) try(statements string) error {
	ctx, cancel := context.WithTimeout(d.c.Context(), waitLimit)
	defer cancel()
	conn, err := pgx.Connect(ctx, d.DSN)
	if err == nil {
		defer conn.Close(ctx)
		_, err = conn.Exec(ctx, statements)
	}
	if err != nil {
		return fmt.Errorf("%s: %.200s: %w", d.shard, statements, err)
	}
	return nil
}

// exec is try for statements that have to succeed.
func (d *database) exec(statements string) {
	d.c.Helper()
	d.c.must(d.try(statements))
}

// query returns the one text that a statement gives. It prepares nothing, since the dsn may lead to a pooler.
func (d *database) query(statement string, args ...any) (text string) {
	d.c.Helper()
	conn := d.c.connect(d.DSN)
	defer conn.Close(d.c.Context())
	d.c.must(conn.QueryRow(d.c.Context(), statement, append([]any{pgx.QueryExecModeExec}, args...)...).Scan(&text))
	return text
}

// exec runs statements in every database, one after the other, as a migration does.
func (c *cluster) exec(statements string) {
	c.Helper()
	for _, d := range c.databases {
		d.exec(statements)
	}
}

// usersAndItems are two tables of one shape, with a keyspace each.
const usersAndItems = `create table users (id bigint primary key, name text);
	create table items (like users including all)`

var (
	userNames = keyspace("user", "user:{id:int}", "users", "value: name")
	itemNames = keyspace("item", "item:{id:int}", "items", "value: name")
)
