package pgpool

import (
	"cmp"
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/rig"
	"ringside/shard"
)

func TestMain(m *testing.M) { rig.Main(m) }

// plenty is the time that a busy machine is given.
const plenty = time.Minute

// newPool returns a pool that may use its whole budget, with generous values for the fields that cfg leaves zero.
func newPool(t *testing.T, dsn string, cfg Config) *Pool {
	t.Helper()
	return newPoolWith(t, dsn, Options{ApplicationName: "pooled", ConnectTimeout: plenty}, cfg)
}

func newPoolWith(t *testing.T, dsn string, o Options, cfg Config) *Pool {
	t.Helper()
	conf, err := Configure(dsn, o)
	if err != nil {
		t.Fatal(err)
	}
	cfg.Name, cfg.Budget, cfg.QueueLimit = "s1", cmp.Or(cfg.Budget, 9), cmp.Or(cfg.QueueLimit, 1000)
	cfg.Share = cmp.Or(cfg.Share, Slots(cfg.Budget))
	for _, d := range []*time.Duration{&cfg.QueueWait, &cfg.AcquireTimeout, &cfg.SlotTimeout} {
		*d = cmp.Or(*d, plenty)
	}
	cfg.Patience, cfg.WakeMonitor = &shard.Patience{}, func() {}
	cfg.Log = slog.New(slog.NewTextHandler(t.Output(), nil))
	p, err := New(conf, cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Close)
	return p
}

// database is a fresh database with a connection that belongs to no pool.
type database struct {
	t    *testing.T
	dsn  string
	conn *pgx.Conn
}

func newDatabase(t *testing.T) *database {
	t.Helper()
	dsn := rig.Postgres(t).Database(t)
	return &database{t: t, dsn: dsn, conn: connect(t, dsn)}
}

func connect(t *testing.T, dsn string) *pgx.Conn {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), dsn)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close(context.Background()) })
	return conn
}

func (db *database) exec(sql string, args ...any) {
	db.t.Helper()
	if _, err := db.conn.Exec(db.t.Context(), sql, args...); err != nil {
		db.t.Fatalf("%s: %v", sql, err)
	}
}

func (db *database) count(sql string, args ...any) (n int) {
	db.t.Helper()
	if err := db.conn.QueryRow(db.t.Context(), sql, args...).Scan(&n); err != nil {
		db.t.Fatalf("%s: %v", sql, err)
	}
	return n
}

// sessions counts the sessions of all pools.
func (db *database) sessions() int {
	db.t.Helper()
	return db.count(`select count(*) from pg_stat_activity
where datname = current_database() and application_name = 'pooled'`)
}

// slotsTaken counts the slots that the server has granted.
func (db *database) slotsTaken() int {
	db.t.Helper()
	return db.count(`select count(*) from pg_locks where locktype = 'advisory' and granted and classid = $1 and objid > 0
and database = (select oid from pg_database where datname = current_database())`, LockSlot)
}
