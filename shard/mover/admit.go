package mover

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
)

// Admit looks at a database that is to become a shard, and changes nothing. It fails unless the database can be
// reached, is new enough, is no other shard's or cluster's, lets the role install the schema, and has the tables of the
// sharded keyspaces. What it finds can change at once, but the mistakes that operators make do not.
func (m *Mover) Admit(ctx context.Context, name, dsn string, keyspaces []*keyspace.Keyspace) error {
	err := onShard(ctx, name, m.candidate(dsn), func(ctx context.Context, conn *pgx.Conn) error {
		var version int
		var hasSchema, installed bool
		err := conn.QueryRow(ctx, `select current_setting('server_version_num')::int,
	pg_catalog.to_regnamespace('ringside') is not null,
	exists (select from pg_catalog.pg_tables where schemaname = 'ringside' and tablename = 'view')`).
			Scan(&version, &hasSchema, &installed)
		if err != nil {
			return err
		}
		if err := origin.CheckVersion(name, version); err != nil {
			return err
		}
		if installed {
			err = checkShardName(ctx, conn, name)
		} else {
			err = tryInstalling(ctx, conn, hasSchema)
		}
		if err != nil {
			return err
		}
		return checkKeyspaceTables(ctx, conn, keyspaces)
	})
	const invalidPassword, noLogin, noDatabase = "28P01", "28000", "3D000"
	prepare := "`ringside doctor -c FILE --script --for SHARD` prints what prepares a new server"
	switch refused, _ := errors.AsType[*pgconn.PgError](err); {
	case refused == nil:
	case refused.Code == invalidPassword: // also for a role that does not exist
		return fmt.Errorf("shard %s: %w: list it with the right password under shards: in every sidecar's file, which "+
			"the sidecar reloads when it changes, or at SIGHUP; if the role is missing, %s", name, refused, prepare)
	case refused.Code == noLogin, refused.Code == noDatabase:
		return fmt.Errorf("%w: %s", err, prepare)
	}
	return err
}

// AdmitWarnings says what will not work on a database that Admit has taken, each with its cure.
func (m *Mover) AdmitWarnings(ctx context.Context, name, dsn string) (warnings []string, err error) {
	err = onShard(ctx, name, m.candidate(dsn), func(ctx context.Context, conn *pgx.Conn) error {
		warnings, err = origin.Warnings(ctx, conn)
		return err
	})
	return warnings, err
}

// candidate is what onShard needs for a database that the topology does not have yet.
func (m *Mover) candidate(dsn string) Deps {
	return Deps{Owns: m.deps.Owns, DSN: func(string) (string, bool) { return dsn, true }}
}

func checkShardName(ctx context.Context, conn *pgx.Conn, name string) error {
	var holds string
	err := conn.QueryRow(ctx, `select shard from ringside.view`).Scan(&holds)
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return nil
	case err == nil && holds != name:
		return fmt.Errorf("it is the database of shard %s", holds)
	}
	return err
}

// tryInstalling begins as the installation does, and rolls back. Managed services grant and withhold rights in ways
// that the catalogs do not show.
func tryInstalling(ctx context.Context, conn *pgx.Conn, hasSchema bool) error {
	sql := `create table ringside.trial ()`
	if !hasSchema {
		sql = `create schema ringside; ` + sql
	}
	_, err := conn.Exec(ctx, `begin; `+sql)
	_, rolledBack := conn.Exec(ctx, `rollback`)
	switch code(err) {
	case "42501":
		return fmt.Errorf("the role may not create the schema ringside there, or tables in it: grant create on the "+
			"database, or create the schema for it: %w", err)
	case "25006":
		return errors.New("it is read-only: name the primary")
	}
	return errors.Join(err, rolledBack)
}

func checkKeyspaceTables(ctx context.Context, conn *pgx.Conn, keyspaces []*keyspace.Keyspace) error {
	for _, ks := range keyspaces {
		if ks.Home {
			continue
		}
		var there bool
		err := conn.QueryRow(ctx, `select `+shard.ResolveTableSQL("$1")+` is not null`, ks.Table).Scan(&there)
		if err != nil {
			return err
		}
		if !there {
			return fmt.Errorf("it has no table %s (keyspace %s): create it as it is on the other shards "+
				"(pg_dump --schema-only)", ks.Table, ks.Name)
		}
	}
	return nil
}

// onShard runs do with a session on a shard.
func onShard(ctx context.Context, name string, deps Deps, do func(ctx context.Context, conn *pgx.Conn) error) error {
	conn, err := deps.access().dialOwned(ctx, name)
	if err != nil {
		return err
	}
	defer hangUp(ctx, conn)
	err = do(ctx, conn)
	if _, named := errors.AsType[*origin.VersionError](err); err == nil || named {
		return err
	}
	return fmt.Errorf("shard %s: %w", name, err)
}
