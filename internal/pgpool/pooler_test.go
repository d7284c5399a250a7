package pgpool

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/local/realpg"
	"ringside/internal/local/realpgbouncer"
	"ringside/internal/rig"
)

// rowOptions are like those of the sessions that load and write rows.
var rowOptions = Options{
	ApplicationName: "pooled", ConnectTimeout: plenty, UTF8: true, FixedFormats: true,
	StatementTimeout: 61 * time.Second, LockTimeout: 62 * time.Second, IdleInTransactionTimeout: 63 * time.Second,
}

const (
	settingsSQL = `select concat_ws(' ', current_setting('transaction_isolation'), current_setting('statement_timeout'),
current_setting('lock_timeout'), current_setting('idle_in_transaction_session_timeout'),
coalesce(current_setting('transaction_timeout', true), '0'), current_setting('search_path'),
'2026-01-02 03:00Z'::timestamptz, interval '1 day', 0.1::float8 + 0.2, '\x41'::bytea,
current_setting('client_encoding'))`
	rowSettings = `read committed 61s 62s 63s 0 public, ringside ` +
		`2026-01-02 03:00:00+00 1 day 0.30000000000000004 \x41 UTF8`
)

// oddDatabase is owned by a role that is no superuser, and has a default that would do harm for every setting.
func oddDatabase(t *testing.T) *database {
	t.Helper()
	server := rig.Postgres(t)
	owned := server.OwnedDatabase(t, realpg.OwnedOptions{Replication: true})
	odd := []string{
		`default_transaction_isolation = serializable`, `timezone = 'Asia/Tokyo'`, `datestyle = German`,
		`intervalstyle = iso_8601`, `extra_float_digits = 0`, `bytea_output = escape`, `client_encoding = LATIN1`,
		`search_path = ringside, public`,
	}
	if server.Version(t) >= 17 {
		odd = append(odd, `transaction_timeout = '1h'`)
	}
	db := &database{t: t, dsn: owned.DSN, conn: connect(t, owned.DSN)}
	for _, setting := range odd {
		db.exec("alter database " + owned.Name + " set " + setting)
	}
	return db
}

func (db *database) behind(mode realpgbouncer.Mode, size int) string {
	return realpgbouncer.Start(db.t, db.dsn, realpgbouncer.Options{Mode: mode, PoolSize: size}).DSN()
}

func text(t *testing.T, row pgx.Row) (s string) {
	t.Helper()
	if err := row.Scan(&s); err != nil {
		t.Fatal(err)
	}
	return s
}

func TestEveryStatementHasTheSettings(t *testing.T) {
	t.Parallel()
	db := oddDatabase(t)
	for name, dsn := range map[string]string{
		"direct":              db.dsn,
		"session pooler":      db.behind(realpgbouncer.Session, 3),
		"transaction pooler":  db.behind(realpgbouncer.Transaction, 3),
		"the dsn's exec mode": db.behind(realpgbouncer.Transaction, 1) + "&default_query_exec_mode=exec",
	} {
		ctx, conn := t.Context(), acquire(t, newPoolWith(t, dsn, rowOptions, Config{})).Conn()
		check := func(how string, row pgx.Row) {
			t.Helper()
			if got := text(t, row); got != rowSettings {
				t.Errorf("%s, %s:\n got %s\nwant %s", name, how, got, rowSettings)
			}
		}
		check("prepared", conn.QueryRow(ctx, settingsSQL))
		check("prepared before", conn.QueryRow(ctx, settingsSQL))
		check("unnamed", conn.QueryRow(ctx, settingsSQL, pgx.QueryExecModeExec))
		check("simple", conn.QueryRow(ctx, settingsSQL, pgx.QueryExecModeSimpleProtocol))
		if _, err := conn.Exec(ctx, `select 1 / $1::int`, 0); err == nil {
			t.Errorf("%s: the error is lost", name)
		}
		var batch pgx.Batch
		batch.Queue(`select $1::int`, 1)
		batch.Queue(settingsSQL).QueryRow(func(row pgx.Row) error { check("in a batch", row); return nil })
		err := errors.Join(conn.SendBatch(ctx, &batch).Close(), conn.Ping(ctx), conn.DeallocateAll(ctx),
			pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
				check("in a transaction", tx.QueryRow(ctx, settingsSQL))
				return nil
			}))
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// Guards P9.
func TestAPoolersOtherClientsInheritNothing(t *testing.T) {
	t.Parallel()
	db := oddDatabase(t)
	dsn := db.behind(realpgbouncer.Transaction, 1) // all clients have the same server process
	// PgBouncer leaves the last client's application_name to a client that has none.
	ctx, other := t.Context(), connect(t, dsn+"&default_query_exec_mode=exec&application_name=other")
	if _, err := other.Exec(ctx, `prepare theirs as select 1`); err != nil {
		t.Fatal(err)
	}
	state := func() string {
		return text(t, other.QueryRow(ctx, `select concat_ws(' ', (`+settingsSQL+`), pg_backend_pid(),
(select md5(string_agg(name || '=' || setting, ' ' order by name)) from pg_settings),
(select count(*) from pg_locks where locktype = 'advisory' and pid = pg_backend_pid()),
(select string_agg(name, ' ') from pg_prepared_statements))`))
	}
	before := state()

	p := newPoolWith(t, dsn, rowOptions, Config{Budget: 2})
	for range 3 { // more than the one slot
		conn := acquire(t, p).Conn()
		if got := text(t, conn.QueryRow(ctx, settingsSQL)); got != rowSettings {
			t.Errorf("got %s", got)
		}
		if err := conn.DeallocateAll(ctx); err != nil {
			t.Fatal(err)
		}
	}
	if after := state(); after != before {
		t.Errorf("the other client had\n%s\nand has\n%s", before, after)
	}
}

func TestTimeoutsHoldBehindATransactionPooler(t *testing.T) {
	t.Parallel()
	db := oddDatabase(t)
	o := Options{ConnectTimeout: plenty, UTF8: true, StatementTimeout: time.Second}
	conn := acquire(t, newPoolWith(t, db.behind(realpgbouncer.Transaction, 1), o, Config{})).Conn()
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeCacheStatement, pgx.QueryExecModeSimpleProtocol} {
		_, err := conn.Exec(t.Context(), `select pg_sleep($1)`, mode, 30)
		if pg, ok := errors.AsType[*pgconn.PgError](err); !ok || pg.Code != "57014" {
			t.Errorf("%v: %v", mode, err)
		}
	}
}

func TestOnlyAProbeGoesWithoutTheSettings(t *testing.T) {
	t.Parallel()
	const timeout = `select current_setting('statement_timeout')`
	for probeHas, db := range map[string]*database{"0": newDatabase(t), "61s": oddDatabase(t)} {
		p := newPoolWith(t, db.behind(realpgbouncer.Transaction, 1), rowOptions, Config{})
		probe, err := NewMonitor(p).Borrow(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(probe.Release)
		conn := probe.Conn()
		if got := text(t, conn.QueryRow(t.Context(), timeout)); got != probeHas {
			t.Errorf("the probe has %s, want %s", got, probeHas)
		}
		probe.Release()
		if next := acquire(t, p).Conn(); next != conn || text(t, next.QueryRow(t.Context(), timeout)) != "61s" {
			t.Error("the next caller does not have that session with its settings")
		}
	}
}

// pgx sends a bigint and a float8 as eight bytes each, so the server would accept one for the other.
func TestAParameterKeepsItsTypeAcrossAMigration(t *testing.T) {
	t.Parallel()
	db := oddDatabase(t)
	db.exec(`create table t (v bigint)`)
	conn := acquire(t, newPoolWith(t, db.behind(realpgbouncer.Transaction, 1), rowOptions, Config{})).Conn()
	const insert = `insert into t values ($1) returning v::text`
	text(t, conn.QueryRow(t.Context(), insert, 7))
	db.exec(`alter table t alter v type float8`)
	if got := text(t, conn.QueryRow(t.Context(), insert, 7)); got != "7" {
		t.Errorf("7 is stored as %s", got)
	}
}

// Guards P6. A session pooler makes up the process id and the cancel key, as other proxies do.
func TestTheBudgetHoldsBehindAProxyThatKeepsSessions(t *testing.T) {
	t.Parallel()
	db := oddDatabase(t)
	dsn := db.behind(realpgbouncer.Session, 5)
	first := newPool(t, dsn, Config{Budget: 2})
	if s := acquire(t, first); Shared(s.Conn()) || db.slotsTaken() != 1 {
		t.Fatalf("shared: %v, slots: %d", Shared(s.Conn()), db.slotsTaken())
	}
	if _, err := newPool(t, dsn, Config{Budget: 2}).db.Acquire(t.Context()); !IsNoSlot(err) {
		t.Errorf("a second session for one slot: %v", err)
	}
}

func TestWhatNeedsItsOwnSessionIsRefusedBehindATransactionPooler(t *testing.T) {
	t.Parallel()
	db := oddDatabase(t)
	session, transaction := db.behind(realpgbouncer.Session, 3), db.behind(realpgbouncer.Transaction, 3)
	for _, c := range []struct {
		name, dsn            string
		replication, refused bool
	}{
		{"direct", db.dsn, false, false},
		{"direct replication", db.dsn, true, false},
		{"session pooler", session, false, false},
		{"transaction pooler", transaction, false, true},
		{"replication through a pooler", session, true, true},
	} {
		conf, err := Configure(c.dsn, Options{OwnSession: true, Replication: c.replication})
		if err != nil {
			t.Fatal(err)
		}
		conn, err := pgconn.ConnectConfig(t.Context(), &conf.ConnConfig.Config)
		if err == nil {
			_ = conn.Close(t.Context())
		}
		if NeedsDirectDSN(err) != c.refused || (err != nil) != c.refused {
			t.Errorf("%s: %v", c.name, err)
		}
	}
	if !strings.Contains(ErrPooler.Error(), "direct_dsn") {
		t.Errorf("no cure: %v", ErrPooler)
	}
}

func TestABusyTransactionPoolerIsRecognized(t *testing.T) {
	t.Parallel()
	dsn := oddDatabase(t).behind(realpgbouncer.Transaction, 3)
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan struct{})
	for range 4 {
		other := connect(t, dsn)
		go func() {
			defer func() { ended <- struct{}{} }()
			for ctx.Err() == nil {
				_, _ = other.Exec(t.Context(), `select pg_sleep(0.001)`)
			}
		}()
		defer func() { <-ended }()
	}
	defer stop()
	for range 20 {
		conf, err := Configure(dsn, Options{OwnSession: true})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := pgx.ConnectConfig(ctx, conf.ConnConfig); !strings.Contains(fmt.Sprint(err), "direct_dsn") {
			t.Fatalf("connecting: %v", err)
		}
	}
}

func TestAPoolerThatTakesNoMoreClientsIsSaturated(t *testing.T) {
	t.Parallel()
	dsn := realpgbouncer.Start(t, oddDatabase(t).dsn, realpgbouncer.Options{MaxClients: 1}).DSN()
	connect(t, dsn)
	if _, err := newPool(t, dsn, Config{}).db.Acquire(t.Context()); !IsNoSlot(err) {
		t.Errorf("connecting: %v", err)
	}
}

func TestOwnSchemaLast(t *testing.T) {
	for _, c := range []struct{ path, role, want string }{
		{`"$user", public`, "app", `"$user", public`},
		{`"$user", public`, "ringside", `public, ringside`},
		{`ringside,"a,b",public`, "app", `"a,b",public, ringside`},
		{`public, ringside`, "app", `public, ringside`},
		{`"ringside"`, "app", `ringside`},
		{``, "ringside", ``},
	} {
		if got := ownSchemaLast(c.path, c.role); got != c.want {
			t.Errorf("%+v: %s", c, got)
		}
	}
}
