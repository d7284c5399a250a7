package origin

import (
	"context"
	"embed"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"ringside/internal/each"
	"ringside/internal/pgcatalog"
	"ringside/internal/wait"
	"ringside/shard"
	"ringside/shard/internal/pollsql"
)

const (
	// schemaVersion is the version that is installed. A shard with a newer one is left as it is: newer sidecars are being rolled
	// out, and they keep what older ones need.
	schemaVersion = 18
	// summaryVersion is the version that brought summary.sql, which locks ringside.owner against moves.
	summaryVersion = 10
	// baseVersion is the version in which schema.sql or moves.sql were changed last. They are run only on a shard before it: they lock what every request reads.
	baseVersion = 9
)

// codeNotPermitted is the server's insufficient_privilege.
const codeNotPermitted = "42501"

//go:embed schema.sql
var schemaSQL string

// movesSQL follows schemaSQL.
//
//go:embed moves.sql
var movesSQL string

// scripts are run last, in the order of their names, on every shard before schemaVersion. That shard may be in use:
// they replace functions and add objects, and take no lock that a request or a backup holds or needs.
//
//go:embed sql/*.sql
var scripts embed.FS

// upgradeScript returns the statements that bring a shard from a version, 0 for none, to schemaVersion.
func upgradeScript(version int) (string, error) {
	var script strings.Builder
	if version < baseVersion {
		script.WriteString(schemaSQL + movesSQL)
	}
	if version < summaryVersion {
		script.WriteString(summarySQL)
	}
	names, err := fs.Glob(scripts, "sql/*.sql") // sorted
	if err != nil {
		return "", err
	}
	for _, name := range names {
		text, err := scripts.ReadFile(name)
		if err != nil {
			return "", err
		}
		script.Write(text)
		script.WriteByte('\n')
	}
	script.WriteString(pgcatalog.CreateResultCatalogsSQL())
	script.WriteString(createLacksReplicaTriggerSQL)
	return script.String() + createOverdueSQL + createDescribeSQL + pollsql.CreateSight, nil
}

// installSchema installs what the shard lacks of the schema. tx holds LockSchema.
func (p *pool) installSchema(ctx context.Context, tx pgx.Tx) error {
	var exists, versioned bool
	err := tx.QueryRow(ctx, `select to_regnamespace('ringside') is not null, to_regclass('ringside.schema_version') is not null`).
		Scan(&exists, &versioned)
	if err != nil {
		return err
	}
	version := 0
	if versioned {
		err := tx.QueryRow(ctx, `select coalesce(max(version), 0) from ringside.schema_version`).Scan(&version)
		if err != nil {
			return err
		}
	}
	if version >= schemaVersion {
		// This is for backups. Rows are served without it, so a role that may not do it goes on.
		if err := execApart(ctx, tx, `select ringside.adopt_forwarding_object()`); err != nil {
			p.log.Debug("the grant on the large object was not checked", "shard", p.name, "error", err)
		}
		// This only saves time.
		if err := execApart(ctx, tx, generateSQL); err != nil {
			p.log.Debug("the triggers' generated code was not checked", "shard", p.name, "error", err)
		}
		return nil
	}
	if !exists { // "if not exists" would ask for the right to create even where there is nothing to create
		if _, err := tx.Exec(ctx, `create schema ringside`); err != nil {
			return err
		}
	}
	var pathSet bool
	switch {
	case version == 0:
		pathSet, err = p.keepSearchPath(ctx, tx)
	case version < baseVersion:
		err = p.standBack(ctx, tx)
	default:
		_, err = tx.Exec(ctx, `select set_config('lock_timeout', $1, true)`, milliseconds(queuedTime))
	}
	if err != nil {
		return err
	}
	err = pgx.BeginFunc(ctx, tx, func(tx pgx.Tx) error { return upgrade(ctx, tx, version) })
	switch {
	case err == nil && pathSet:
		_, err = tx.Exec(ctx, `comment on table ringside.schema_version is '`+SearchPathComment+`'`)
	case code(err) == codeLockNotAvailable:
		return fmt.Errorf("shard %s: the upgrade to version %d: %w: %w", p.name, schemaVersion, shard.ErrLocked, err)
	case code(err) == codeNotPermitted && version > 0:
		return fmt.Errorf("shard %s: the upgrade to version %d: start one sidecar as the role that owns the schema "+
			"ringside and its objects: %w", p.name, schemaVersion, err)
	}
	return err
}

// execApart runs a statement in a savepoint, so that tx survives its failure.
func execApart(ctx context.Context, tx pgx.Tx, sql string) error {
	return pgx.BeginFunc(ctx, tx, func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, sql)
		return err
	})
}

func upgrade(ctx context.Context, tx pgx.Tx, from int) error {
	script, err := upgradeScript(from)
	if err != nil {
		return err
	}
	// A script of many statements goes by the simple protocol. It holds no parameters.
	if _, err := tx.Conn().PgConn().Exec(ctx, script).ReadAll(); err != nil {
		return err
	}
	_, err = tx.Exec(ctx, `insert into ringside.schema_version (version) values ($1)`, schemaVersion)
	return err
}

// usersSQL lists the transactions of others that have a lock on something of the schema. pg_locks shows them to every role, which pg_stat_activity does not.
const usersSQL = `select distinct l.virtualtransaction, coalesce('process ' || l.pid, 'a prepared transaction') from pg_locks l join pg_class c on c.oid = l.relation
where l.database = (select oid from pg_database where datname = current_database()) and c.relnamespace = 'ringside'::regnamespace and l.granted and l.pid is distinct from pg_backend_pid()`

// standBack keeps an upgrade from stalling a shard that is in use. Who is queued for a table's exclusive lock has all requests of all sidecars queued behind it, for as long as a
// backup or any other long transaction has that table. So tx waits for no lock longer than queuedTime, and for none at all if a transaction lasts that long: dozens of
// sidecars that try in turn would leave no pause. The error names those, and wraps shard.ErrLocked.
func (p *pool) standBack(ctx context.Context, tx pgx.Tx) error {
	type user struct{ Transaction, Name string }
	look := func() ([]user, error) {
		rows, err := tx.Query(ctx, usersSQL)
		if err != nil {
			return nil, err
		}
		return pgx.CollectRows(rows, pgx.RowToStructByPos[user])
	}
	before, err := look()
	if err != nil {
		return err
	}
	if err := wait.Sleep(ctx, queuedTime); err != nil {
		return err
	}
	after, err := look()
	if err != nil {
		return err
	}
	stayed := each.Filter(after, func(u user) bool { return slices.Contains(before, u) })
	lasting := each.Map(stayed, func(u user) string { return u.Name })
	if len(lasting) > 0 {
		return fmt.Errorf("shard %s: the upgrade to version %d waits for %s: %w", p.name, schemaVersion, strings.Join(lasting, ", "), shard.ErrLocked)
	}
	_, err = tx.Exec(ctx, `select set_config('lock_timeout', $1, true)`, milliseconds(queuedTime))
	return err
}
