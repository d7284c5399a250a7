package guest

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"ringside/internal/local/realpg"
	"ringside/internal/rig"
)

// A database is a shard, or a spare that may become one. Its methods act as its owner, past ringside, as psql would.
type database struct {
	realpg.Owned
	c     *cluster
	shard string // its name in the cluster
}

// try runs statements in a session of their own, and in one transaction. Any goroutine may call it.
func (d *database) try(statements string) error {
	ctx, cancel := context.WithTimeout(d.c.t.Context(), rig.Limit)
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
	d.c.t.Helper()
	rig.Must(d.c.t, d.try(statements))
}

// hold runs statements as the superuser, in a transaction that stays open until release.
func (d *database) hold(statements string) (release func()) {
	t := d.c.t
	t.Helper()
	conn := rig.Connect(t, d.SuperuserDSN)
	_, err := conn.Exec(t.Context(), "begin; "+statements)
	rig.Must(t, err)
	return func() { rig.Must(t, conn.Close(t.Context())) }
}

// query returns the one text that a statement gives. It prepares nothing, since the dsn may lead to a pooler.
func (d *database) query(statement string, args ...any) (text string) {
	d.c.t.Helper()
	conn := rig.Connect(d.c.t, d.DSN)
	defer conn.Close(d.c.t.Context())
	args = append([]any{pgx.QueryExecModeExec}, args...)
	rig.Must(d.c.t, conn.QueryRow(d.c.t.Context(), statement, args...).Scan(&text))
	return text
}

// exec runs statements in every database, one after the other, as a migration does.
func (c *cluster) exec(statements string) {
	c.t.Helper()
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
