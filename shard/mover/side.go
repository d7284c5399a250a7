package mover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgcatalog"
	"ringside/internal/pgpool"
	"ringside/internal/wait"
	"ringside/shard"
	"ringside/shard/cdc"
	"ringside/shard/origin"
)

const (
	connectTimeout = 3 * time.Second
	// stepTimeout bounds one transaction that is not part of a cut-over.
	stepTimeout = 30 * time.Second
	// overdue is how much longer than the server may take for it an answer is waited for: the server ends it first, so that the session lives. One that does not answer at all is given up.
	overdue = 2 * time.Second
	// How the exclusive lock is got: polled first, since to queue for it stalls every writer that comes after; then queued for briefly, with pauses.
	pollingTime  = 300 * time.Millisecond
	pollingPause = 5 * time.Millisecond
	queuedTime   = 150 * time.Millisecond
	queuedPause  = 200 * time.Millisecond
	lockAttempts = 5
	// application is the name of its sessions; those of a part have its number besides.
	application = "ringside mover"
)

// errBusy: no moment without writers was found.
var errBusy = errors.New("writers hold the shard's lock for long (an open transaction?)")

// side is one of the two shards of a part, as its driver reaches it. One goroutine uses it.
type side struct {
	shard  string
	peer   string
	source bool
	part   int64
	token  uint64
	access

	conn     *pgx.Conn     // nil: none
	pid      int32         // of the last session's process
	row      shard.MoveRow // as the driver has last read it, or written it in a batch
	sessions int           // that it has had
	noLSN    bool          // the server does not tell the position of its log
}

// dial opens a session whose texts mean the same on every shard. The error shows nothing of the connection string.
func dial(ctx context.Context, name string, dsn func(string) (string, bool)) (*pgx.Conn, error) {
	text, ok := dsn(name)
	if !ok {
		return nil, fmt.Errorf("shard %s is not in the topology", name)
	}
	conf, err := pgpool.Configure(text, pgpool.Options{
		ApplicationName:          application,
		ForceApplicationName:     true,
		ConnectTimeout:           connectTimeout,
		ForceConnectTimeout:      true,
		OwnSession:               true,
		NoFailpoints:             true,
		StatementTimeout:         stepTimeout,
		LockTimeout:              5 * time.Second,
		IdleInTransactionTimeout: pgpool.FrozenAfter,
		GiveUpOnSilence:          true,
		UTF8:                     true,
		Settings: map[string]string{
			// The text formats, as ringside.noted_key sets them.
			"timezone": "UTC", "datestyle": "ISO, YMD", "intervalstyle": "postgres",
			"extra_float_digits": "1", "bytea_output": "hex", "lc_monetary": "C",
			"row_security": "off", // a policy that would hide a row raises an error instead
			"jit":          "off", // compiling a statement takes longer than a page may
		},
	})
	if err != nil {
		return nil, fmt.Errorf("shard %s: its %w", name, err)
	}
	ctx, cancel := context.WithTimeout(ctx, 2*connectTimeout)
	defer cancel()
	conn, err := pgx.ConnectConfig(ctx, conf.ConnConfig)
	if err != nil {
		return nil, &shardError{name, err}
	}
	return conn, nil
}

// access is how sessions on the shards are opened: the fields of Deps that have these names.
type access struct {
	dsn      func(name string) (string, bool)
	owns     func(topology []byte) error
	defaults func(ctx context.Context, name string) (*pgcatalog.Defaults, error)
}

func (d Deps) access() access { return access{d.DSN, d.Owns, d.Defaults} }

// dialOwned is dial that refuses the database of another cluster, and gives the session the home shard's defaults.
func (a access) dialOwned(ctx context.Context, name string) (*pgx.Conn, error) {
	conn, err := dial(ctx, name, a.dsn)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout+overdue)
	defer cancel()
	if a.owns != nil {
		_, err = origin.CheckOwner(ctx, conn, name, a.owns)
	}
	if err == nil && a.defaults != nil {
		err = a.inherit(ctx, conn, name)
	}
	if err != nil {
		_ = conn.Close(ctx) // it is of no use
		return nil, fmt.Errorf("shard %s: %w", name, err)
	}
	return conn, nil
}

// inherit accepts a difference that remains. The commands refuse to give such a shard rows, and its own must be able to
// leave it.
func (a access) inherit(ctx context.Context, conn *pgx.Conn, name string) error {
	defaults, err := a.defaults(ctx, name)
	if err == nil {
		err = pgpool.Inherit(ctx, conn, defaults)
	}
	if _, differs := errors.AsType[*pgcatalog.Difference](err); differs {
		return nil
	}
	return err
}

func milliseconds(d time.Duration) string { return strconv.FormatInt(max(1, d.Milliseconds()), 10) }

// open makes sure that there is a session, the only one of the part on the shard.
func (s *side) open(ctx context.Context) error {
	if s.conn != nil && !s.conn.IsClosed() {
		return nil
	}
	s.conn = nil
	conn, err := s.dialOwned(ctx, s.shard)
	if err != nil {
		return err
	}
	if err := s.supersede(ctx, conn); err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		_ = conn.Close(ctx) // it is of no use
		return &shardError{s.shard, fmt.Errorf("what was begun there before is not over: %w", err)}
	}
	s.conn = conn
	s.sessions++
	return nil
}

// supersede waits until nothing is under way over other sessions of the part. What was sent to commit over one that was lost may still arrive, and be committed later than
// this one looks; but all that a driver does holds the part's row (I1). A session that does not let go of it is ended, if it is not of a later driver: who has stopped in the
// middle of a COPY, or is out of reach, would hold it as long as TCP lets him, since no time limit of the server ends that.
func (s *side) supersede(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout+overdue)
	defer cancel()
	name := quoteText(fmt.Sprintf("%s, part %d", application, s.part))
	if _, err := conn.Exec(ctx, `set application_name = `+name); err != nil {
		return err
	}
	if err := s.endLastSession(ctx, conn); err != nil {
		return err
	}
	end := fmt.Sprintf(`select pg_terminate_backend(a.pid, %s) from pg_stat_activity a
where a.application_name = %s and a.datname = current_database() and a.usename = current_user
	and a.pid <> pg_backend_pid() and exists (select from ringside.part p where p.id = %d and p.token <= %d)`,
		milliseconds(overdue), name, s.part, s.token)
	// A COPY whose output is not read keeps its table's lock, but does not hold the part's row.
	if _, err := conn.Exec(ctx, end+` and a.wait_event = 'ClientWrite'`); err != nil {
		return err
	}
	wait := fmt.Sprintf(`begin; set local lock_timeout = %s; select from ringside.part where id = %d for update; commit`, milliseconds(overdue), s.part)
	_, err := conn.Exec(ctx, wait)
	if code(err) != "55P03" {
		return err
	}
	_, err = conn.Exec(ctx, `rollback; `+end)
	if err == nil {
		_, err = conn.Exec(ctx, wait)
	}
	return err
}

// endLastSession makes sure that no batch of this driver is still on its way. Such a batch holds no lock yet, and the
// token, which stops those of other drivers, would let it pass:
//
//  1. The driver sends the last changes, and loses the session.
//  2. In the next attempt it applies newer changes of the same rows, and compares them.
//  3. The first batch arrives, and puts the older rows back.
func (s *side) endLastSession(ctx context.Context, conn *pgx.Conn) error {
	const last = ` from pg_stat_activity where pid = $1 and pid <> pg_backend_pid()
	and application_name = current_setting('application_name') and datname = current_database()`
	for {
		var pid int32
		var alive bool
		err := conn.QueryRow(ctx, `select pg_backend_pid(), exists (select`+last+`)`, s.pid).Scan(&pid, &alive)
		if err != nil {
			return err
		}
		if !alive {
			s.pid = pid
			return nil
		}
		if _, err := conn.Exec(ctx, `select pg_terminate_backend(pid, $2)`+last, s.pid, overdue.Milliseconds()); err != nil {
			return err
		}
	}
}

func (s *side) close() {
	if s.conn == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = s.conn.Close(ctx) // it is being thrown away
	s.conn = nil
}

// look reads the part's row.
func (s *side) look(ctx context.Context) (shard.MoveRow, error) {
	if err := s.open(ctx); err != nil {
		return shard.MoveRow{}, err
	}
	row, err := readRow(ctx, s.conn, s.part, "")
	s.row = row
	return row, s.blame(err)
}

// querier is a session or a transaction.
type querier interface {
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
}

func readRow(ctx context.Context, q querier, part int64, lock string) (shard.MoveRow, error) {
	var r shard.MoveRow
	var token int64
	err := q.QueryRow(ctx, `select state, token, capture, copied from ringside.part where id = $1 `+lock, part).Scan(&r.State, &token, &r.Capture, &r.Copied)
	if errors.Is(err, pgx.ErrNoRows) {
		return shard.MoveRow{}, nil
	}
	r.Token = uint64(token)
	return r, err
}

// step makes one step in a transaction of its own: the part's row is held, MoveRow.After must agree, do does the rest.
func (s *side) step(ctx context.Context, step shard.MoveStep, limit time.Duration, do func(ctx context.Context, tx pgx.Tx) error) error {
	return s.transaction(ctx, limit, func(ctx context.Context, tx pgx.Tx) error {
		before, err := readRow(ctx, tx, s.part, "for update")
		if err != nil {
			return err
		}
		after, err := before.After(step, s.token)
		if err != nil {
			return err
		}
		if after != before {
			_, err = tx.Exec(ctx, `update ringside.part set state = $2, token = $3, capture = $4, copied = $5, changed_at = now() where id = $1`,
				s.part, string(after.State), int64(after.Token), after.Capture, after.Copied)
			if err != nil {
				return err
			}
		}
		if do == nil {
			return nil
		}
		return do(ctx, tx)
	})
}

// barrier is step under the exclusive lock: no writer is inside.
func (s *side) barrier(ctx context.Context, step shard.MoveStep, do func(ctx context.Context, tx pgx.Tx) error) error {
	return s.exclusively(ctx, func(ctx context.Context, tx pgx.Tx) error {
		before, err := readRow(ctx, tx, s.part, "for update")
		if err != nil {
			return err
		}
		after, err := before.After(step, s.token)
		if err != nil {
			return err
		}
		if _, err = tx.Exec(ctx, `update ringside.part set state = $2, capture = $3, changed_at = clock_timestamp() where id = $1`, s.part, string(after.State), after.Capture); err != nil || do == nil {
			return err
		}
		return do(ctx, tx)
	})
}

// exclusively is transaction under the exclusive lock.
func (s *side) exclusively(ctx context.Context, do func(ctx context.Context, tx pgx.Tx) error) error {
	return retryLock(ctx, func(queue bool) error {
		return s.transaction(ctx, stepTimeout, func(ctx context.Context, tx pgx.Tx) error {
			if queue {
				if _, err := tx.Exec(ctx, `select set_config('lock_timeout', $1, true)`, milliseconds(queuedTime)); err != nil {
					return err
				}
				if _, err := tx.Exec(ctx, `select pg_advisory_xact_lock($1, 0)`, int32(origin.LockGlobal)); err != nil {
					return err
				}
			} else {
				var free bool
				if err := tx.QueryRow(ctx, `select pg_try_advisory_xact_lock($1, 0)`, int32(origin.LockGlobal)).Scan(&free); err != nil {
					return err
				}
				if !free {
					return errBusy
				}
			}
			return do(ctx, tx)
		})
	})
}

// retryLock repeats an attempt that needs the exclusive lock, and tells it whether to queue for that.
func retryLock(ctx context.Context, attempt func(queue bool) error) error {
	for begun, queued := time.Now(), 0; ; {
		queue := time.Since(begun) > pollingTime
		err := attempt(queue)
		if !errors.Is(err, errBusy) && code(err) != "55P03" {
			return err
		}
		pause := pollingPause
		if queue {
			queued++
			if pause = queuedPause; queued == lockAttempts {
				return errBusy
			}
		}
		if err := wait.Sleep(ctx, pause); err != nil {
			return err
		}
	}
}

const beginSQL = `begin isolation level read committed`

// setUpSQL is the first statement of a part's transactions. The other shard acts on each commit, so it is flushed.
func setUpSQL(limit time.Duration) string {
	return fmt.Sprintf(`select pg_logical_emit_message(true, '%s', '') - '0/0',
	set_config('statement_timeout', '%s', true), set_config('ringside.mover', 'on', true),
	case current_setting('synchronous_commit') when 'off' then set_config('synchronous_commit', 'local', true) end`,
		cdc.MoverOrigin, milliseconds(limit))
}

// transaction runs do in a transaction that everybody can tell from those of others (I7).
func (s *side) transaction(ctx context.Context, limit time.Duration, do func(ctx context.Context, tx pgx.Tx) error) (err error) {
	if err := s.open(ctx); err != nil {
		return err
	}
	defer func() { err = s.blame(err) }()
	ctx, cancel := context.WithTimeout(ctx, limit+overdue)
	defer cancel()
	tx, err := s.conn.BeginTx(ctx, pgx.TxOptions{BeginQuery: beginSQL + "; " + setUpSQL(limit)})
	if err != nil {
		return err
	}
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		_ = tx.Rollback(ctx) // nothing after a commit
	}()
	if err := do(ctx, tx); err != nil {
		return err
	}
	return tx.Commit(ctx)
}

// leave asks whether this driver may still do what it is about to do, and keeps it so to the end of the transaction.
func (s *side) leave(ctx context.Context, tx pgx.Tx, step shard.MoveStep) error {
	row, err := readRow(ctx, tx, s.part, "for share")
	if err != nil {
		return err
	}
	if step == shard.MoveWait {
		return row.Applied(s.token)
	}
	_, err = row.After(step, s.token)
	return err
}

// claim makes this driver the one that may act on the shard.
func (s *side) claim(ctx context.Context) error {
	step, name := shard.MoveClaimTo, "destination"
	if s.source {
		step, name = shard.MoveClaimFrom, "source"
	}
	if err := s.transaction(ctx, stepTimeout, func(ctx context.Context, tx pgx.Tx) error {
		var holds string
		if err := tx.QueryRow(ctx, `select shard from ringside.view`).Scan(&holds); err != nil || holds != s.shard {
			return cmp.Or(err, fmt.Errorf("shard %s: its dsn leads to the database of shard %s", s.shard, holds))
		}
		_, err := tx.Exec(ctx, `insert into ringside.part (id, side, peer) values ($1, $2, $3) on conflict do nothing`, s.part, name, s.peer)
		if err != nil || !s.source {
			return err
		}
		return s.inheritIntact(ctx, tx)
	}); err != nil {
		return err
	}
	return s.step(ctx, step, stepTimeout, nil)
}

// unpin lets the view of the shard change again, if it was this part that held it.
func (s *side) unpin(ctx context.Context, tx pgx.Tx) error {
	_, err := tx.Exec(ctx, `update ringside.view set cutover = null where cutover = $1`, s.part)
	return err
}

// rowWith returns the first row of a query as texts, or nil, with a setting changed for that query alone. The session
// must be outside a transaction.
func rowWith(ctx context.Context, conn *pgx.Conn, setting, query string) (row []string, err error) {
	results, err := conn.PgConn().Exec(ctx, "set local "+setting+"; "+query).ReadAll()
	if err != nil || len(results[1].Rows) == 0 {
		return nil, err
	}
	for _, value := range results[1].Rows[0] {
		row = append(row, string(value))
	}
	return row, nil
}

func code(err error) string { return pgcatalog.SQLState(err) }

// numbers writes vnodes as an array literal of SQL.
func numbers(vnodes []uint16) string {
	var b strings.Builder
	b.WriteString("'{")
	for i, v := range vnodes {
		if i > 0 {
			b.WriteByte(',')
		}
		b.WriteString(strconv.Itoa(int(v)))
	}
	b.WriteString("}'::int[]")
	return b.String()
}
