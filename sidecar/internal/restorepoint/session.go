package restorepoint

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/pgpool"
	"ringside/shard/origin"
)

const (
	connectTimeout = 5 * time.Second  // for one host
	stepTimeout    = 15 * time.Second // of a step that holds no lock

	codeLockNotAvailable = "55P03"
)

var errBusy = errors.New("a commit across shards keeps ringside.decision locked: see `ringside status`, and try again")

// session is a connection to one database. It keeps no state between transactions, so it works behind a pooler.
type session struct {
	Database
	conn   *pgx.Conn
	server string // tells its server from the others
	point  Point
}

// Servers that were cloned from one image share their system identifier, so the time of the start identifies them.
const inspectSQL = `select concat_ws(' ', extract(epoch from pg_postmaster_start_time()), current_setting('port')),
	current_setting('archive_mode') <> 'off', current_setting('wal_level') = 'minimal',
	has_function_privilege('pg_create_restore_point(text)', 'execute'), quote_ident(current_user), current_database(),
	to_regclass('ringside.restore_point') is not null`

// open connects, and checks that the database can take a restore point.
func (s *session) open(ctx context.Context, owns func([]byte) error) (err error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	s.conn, err = pgpool.Connect(ctx, s.DSN, pgpool.Options{
		ApplicationName: "ringside restore-point", ConnectTimeout: connectTimeout, Unprepared: true,
	})
	if err != nil {
		return fmt.Errorf("it cannot be reached: bring it back, since a restore point needs every database: %w", err)
	}
	var minimal, granted, upgraded bool
	var role, database string
	err = s.conn.QueryRow(ctx, inspectSQL).
		Scan(&s.server, &s.point.Archived, &minimal, &granted, &role, &database, &upgraded)
	switch {
	case err != nil:
		return err
	case minimal:
		return Refusal("wal_level is minimal: set it to replica or logical, and restart the server")
	case !granted:
		return Refusal(fmt.Sprintf("the role may not make restore points: as a superuser in database %s, run "+
			"`grant execute on function pg_create_restore_point(text) to %s`", database, role))
	case s.Shard == "":
		return nil
	case !upgraded:
		return Refusal("the schema ringside is missing or old: start a sidecar as the role that owns it")
	}
	_, err = origin.CheckOwner(ctx, s.conn, s.Shard, owns)
	return err
}

func (s *session) close(ctx context.Context) {
	if s.conn != nil {
		_ = s.conn.Close(ctx) // the socket is closed in any case, and that frees the lock
	}
}

// reserve records that name is in use.
func (s *session) reserve(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	tag, err := s.conn.Exec(ctx, `insert into ringside.restore_point (name) values ($1) on conflict do nothing`, name)
	if err == nil && tag.RowsAffected() == 0 {
		return Refusal("the name " + name + " was used before, and recovery would stop there: choose another")
	}
	return err
}

func (s *session) unreserve(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	_, err := s.conn.Exec(ctx, `delete from ringside.restore_point where name = $1`, name)
	return err
}

// lock waits for a shard's deciding transactions and keeps new ones out. The server frees the lock if this process
// stalls.
func (s *session) lock(ctx context.Context) error {
	if s.Shard == "" {
		return nil
	}
	_, err := s.conn.Exec(ctx, fmt.Sprintf(`begin; set local lock_timeout = %d;
set local idle_in_transaction_session_timeout = %d; lock ringside.decision in exclusive mode`,
		lockWait.Milliseconds(), holdLimit.Milliseconds()))
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok && pg.Code == codeLockNotAvailable {
		return errBusy
	}
	return err
}

func (s *session) unlock(ctx context.Context) error {
	if s.Shard == "" {
		return nil
	}
	_, err := s.conn.Exec(ctx, `rollback`)
	return err
}

func (s *session) write(ctx context.Context, name string) error {
	const sql = `select lsn::text, pg_walfile_name(lsn - 1) from pg_create_restore_point($1) lsn` // lsn is its end
	return s.conn.QueryRow(ctx, sql, name).Scan(&s.point.LSN, &s.point.WALFile)
}
