package mover

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"ringside/shard/keyspace"
)

// Admit looks at a database that is to become a shard: whether it can be reached, is no other shard's or cluster's, and
// has the tables of the keyspaces. What it finds can change at once, but the mistakes that operators make do not.
func (m *Mover) Admit(ctx context.Context, name, dsn string, keyspaces []*keyspace.Keyspace) error {
	deps := m.deps
	deps.DSN = func(string) (string, bool) { return dsn, true } // the topology does not have it yet
	return onShard(ctx, name, deps, func(ctx context.Context, conn *pgx.Conn) error {
		var version int
		var installed, may bool
		err := conn.QueryRow(ctx, `select current_setting('server_version_num')::int, to_regclass('ringside.view') is not null,
	to_regnamespace('ringside') is not null or has_database_privilege(current_database(), 'create')`).Scan(&version, &installed, &may)
		switch {
		case err != nil:
			return err
		case version < 150000:
			return errors.New("it runs a PostgreSQL before 15")
		case !may:
			return errors.New("the role may not create the schema ringside there: grant create on the database, or create the schema for it")
		}
		if installed {
			var holds string
			err := conn.QueryRow(ctx, `select shard from ringside.view`).Scan(&holds)
			if err == nil && holds != name {
				return fmt.Errorf("it is the database of shard %s", holds)
			}
			if err != nil && !errors.Is(err, pgx.ErrNoRows) {
				return err
			}
		}
		for _, ks := range keyspaces {
			var there bool
			if err := conn.QueryRow(ctx, `select to_regclass($1) is not null`, quoteTable(ks.Table)).Scan(&there); err != nil {
				return err
			}
			if !there {
				return fmt.Errorf("it has no table %s (keyspace %s): create it as it is on the other shards (pg_dump --schema-only)", ks.Table, ks.Name)
			}
		}
		return nil
	})
}

// quoteTable quotes a table's name as keyspaces give it: name or schema.name, unquoted.
func quoteTable(name string) string { return pgx.Identifier(strings.Split(name, ".")).Sanitize() }

// onShard runs do with a session on a shard.
func onShard(ctx context.Context, name string, deps Deps, do func(ctx context.Context, conn *pgx.Conn) error) error {
	conn, err := dialOwned(ctx, name, deps.DSN, deps.Owns)
	if err != nil {
		return err
	}
	defer hangUp(ctx, conn)
	if err := do(ctx, conn); err != nil {
		return fmt.Errorf("shard %s: %w", name, err)
	}
	return nil
}
