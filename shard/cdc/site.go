package cdc

import (
	"context"
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgpool"
)

// LagSQL says in one row how a shard is followed, for whoever has a session there: by whom (text), and how many seconds ago all changes that were
// visible then had been handed out (float8), at most about Config.Beat while all is well. NULL: unknown, or entries must be flushed first.
const LagSQL = `select follower, case when flush_due = '{}' and beat <= clock_timestamp() then extract(epoch from clock_timestamp() - beat)::float8 end from ringside.cdc`

// application is the application_name of a follower's connections.
const application = "ringside changes"

// site is a session on the shard, for all that is not the stream. It is safe for concurrent use: statements take turns.
type site struct {
	asker    *asker
	slot     string
	timeout  time.Duration
	version  int    // server_version_num
	started  string // when the server was started: tells whether the stream comes from the same one
	timeline string // see readTimeline
	blank    bool   // the database was no shard when its owner was checked
	pooled   bool   // a transaction pooler stands before the server: its tables can be watched, its log not followed
	ended    chan struct{}

	turn sync.Mutex // guards conn; see bounded
	conn *pgx.Conn
}

// openSite connects and makes sure that this is the shard's primary. It costs one session beside the budget of the
// pools. When ctx ends, statements have closeTimeout left, which is for the last words of a follower that stops.
func openSite(ctx context.Context, s Shard, cfg Config) (*site, error) {
	limited, cancel := context.WithTimeout(ctx, cfg.CallTimeout)
	defer cancel()
	conn, err := connectSite(limited, s, cfg, true)
	pooled := pgpool.NeedsDirectDSN(err)
	if pooled {
		conn, err = connectSite(limited, s, cfg, false)
	}
	if err != nil {
		return nil, err
	}
	st := &site{
		conn: conn, asker: &asker{shard: s.Name, slot: s.slot()}, slot: s.slot(), timeout: cfg.CallTimeout,
		pooled: pooled, ended: make(chan struct{}),
	}
	go st.abortAfter(ctx, conn.PgConn().Conn())
	err = conn.QueryRow(limited, `select `+startedSQL+`, pg_catalog.current_setting('server_version_num')::int`).
		Scan(&st.started, &st.version)
	if err == nil {
		st.timeline, err = st.readTimeline(limited)
	}
	if err != nil {
		st.close()
		return nil, err
	}
	return st, nil
}

func connectSite(ctx context.Context, s Shard, cfg Config, ownSession bool) (*pgx.Conn, error) {
	cc, err := s.configure(pgpool.Options{
		OwnSession:       ownSession,
		Unprepared:       !ownSession,
		ApplicationName:  application,
		StatementTimeout: cfg.CallTimeout,
		LockTimeout:      cfg.CallTimeout / 2,
		UTF8:             true,

		IdleInTransactionTimeout: pgpool.FrozenAfter, // a change of the publication locks tables
		Settings: map[string]string{
			// A synchronous standby that does not answer must not hold up the heartbeat.
			"synchronous_commit":   "local",
			"idle_session_timeout": "0",
			"plan_cache_mode":      "force_generic_plan", // planning the survey costs more than running it
		},
	})
	if err != nil {
		return nil, err
	}
	return pgx.ConnectConfig(ctx, cc)
}

// startedSQL is when the server was started, in a form that no setting changes.
const startedSQL = `extract(epoch from pg_catalog.pg_postmaster_start_time())::text`

// abortAfter closes the socket closeTimeout after ctx has ended. It returns when the site is closed, at the latest.
func (s *site) abortAfter(ctx context.Context, socket net.Conn) {
	select {
	case <-s.ended:
		return
	case <-ctx.Done():
	}
	select {
	case <-s.ended:
	case <-time.After(closeTimeout):
		_ = socket.Close() // the statement under way reports it
	}
}

func milliseconds(d time.Duration) string { return strconv.FormatInt(d.Milliseconds(), 10) }

// close must be called once, when no statement is under way.
func (s *site) close() {
	defer close(s.ended)
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	_ = s.conn.Close(ctx) // nothing is left to lose
}

// closed reports whether the connection has broken.
func (s *site) closed() bool {
	s.turn.Lock()
	defer s.turn.Unlock()
	return s.conn.IsClosed()
}

// bounded takes the connection, until done is called, and returns the context of one statement. The server's own limit
// comes a little earlier. The end of ctx does not cancel it, since that would close the connection for all goroutines.
func (s *site) bounded(ctx context.Context) (_ context.Context, done func()) {
	s.turn.Lock()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), s.timeout+s.timeout/4)
	return ctx, func() {
		cancel()
		s.turn.Unlock()
	}
}

// look asks how the shard is followed. The error is a *notReadyError when the shard is not installed, or is another.
func (s *site) look(ctx context.Context) (sight, error) { return s.ask(ctx, claim{}) }

// ask is look with a request for the lease.
func (s *site) ask(ctx context.Context, c claim) (sight, error) {
	if s.blank { // any cluster may have installed it since: the next session checks
		return sight{}, errNotInstalled
	}
	ctx, done := s.bounded(ctx)
	defer done()
	q := s.asker.question(c)
	args := make([]any, len(q.args))
	for i, arg := range q.args {
		args[i] = arg
	}
	var answer string
	err := s.conn.QueryRow(ctx, `select coalesce(`+q.sql+`, '')`, args...).Scan(&answer)
	return q.read(answer, err)
}

// oweSQL writes down that the keyspaces $1 must be flushed, and why.
const oweSQL = `update ringside.cdc set flush_why = $2, flush_seq = flush_seq + 1,
	flush_due = (select array_agg(distinct x order by x) from unnest(flush_due || $1::text[]) x)`

func (s *site) owe(ctx context.Context, keyspaces []string, why string) error {
	return s.exec(ctx, oweSQL, keyspaces, why)
}

// paid strikes out what was flushed, unless something has been added meanwhile.
func (s *site) paid(ctx context.Context, d due) error {
	return s.exec(ctx, `update ringside.cdc set flush_due = '{}', flush_why = '' where flush_seq = $1`, d.seq)
}

// takeOver writes down who follows which slot of which server. It is called with the slot in hand, by the server's process of that id. Whoever
// was paused, and has lost it since, must not say so any more: the one that follows by now may know other keyspaces. The error is errTaken then.
// from is where the stream was asked to start.
func (s *site) takeOver(
	ctx context.Context, now server, sidecar string, keyspaces []string, process int, from LSN,
) error {
	ctx, done := s.bounded(ctx)
	defer done()
	tag, err := s.conn.Exec(ctx, `update ringside.cdc set slot = $1, system_id = $2, timeline = $3, follower = $4, keyspaces = $5,
	lsn = greatest($7::text::pg_lsn,
		(select confirmed_flush_lsn from pg_catalog.pg_replication_slots where slot_name = $1::text))
where exists (select from pg_catalog.pg_replication_slots where slot_name = $1::text and active_pid = $6)`,
		s.slot, now.system, now.timeline, sidecar, keyspaces, process, from.String())
	if err == nil && tag.RowsAffected() == 0 {
		err = errTaken
	}
	return err
}

// mark puts a heartbeat into the log and returns the server's time right before. Whatever was visible at that time stands before it in the log.
func (s *site) mark(ctx context.Context, content string) (time.Time, error) {
	ctx, done := s.bounded(ctx)
	defer done()
	var at time.Time
	// The time is taken in a row that is made before the message is.
	err := s.conn.QueryRow(ctx, countedSQL+`select t.at, pg_catalog.pg_logical_emit_message(true, $1, $2)::text
from (select clock_timestamp() as at offset 0) t`, heartbeatPrefix, content).Scan(&at, nil)
	return at, err
}

// passed writes down that all changes which were visible at that time have been handed out. What was written down before stays if it is later, but not if
// it is still to come: then the server's clock has been set back.
func (s *site) passed(ctx context.Context, at time.Time, acked LSN) error {
	return s.exec(ctx, countedSQL+`update ringside.cdc set `+storePositionSQL+`,
	beat = case when beat <= clock_timestamp() then greatest(beat, $2) else $2 end`, acked.String(), at)
}

func (s *site) snapshot(ctx context.Context) (snapshot, error) {
	ctx, done := s.bounded(ctx)
	defer done()
	var text string
	if err := s.conn.QueryRow(ctx, `select pg_catalog.pg_current_snapshot()::text`).Scan(&text); err != nil {
		return snapshot{}, err
	}
	return parseSnapshot(text)
}

func (s *site) exec(ctx context.Context, sql string, args ...any) error {
	ctx, done := s.bounded(ctx)
	defer done()
	_, err := s.conn.Exec(ctx, sql, args...)
	return err
}
