package rows

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/cache"
	"ringside/internal/rig"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/internal/rowroute"
	"ringside/sidecar/topology"
)

// sqlClient is a client's session on shard s1, through one sidecar. It implements origin.ClientTx.
type sqlClient struct {
	t      *testing.T
	side   *rowSide
	conn   *pgconn.PgConn
	report origin.Report

	onExec   func()                          // runs after each call of Exec by CommitSQL
	onCommit func(commit func() error) error // runs instead of COMMIT
}

// newSQLCluster returns two sidecars that share 200 cached rows, and the keys of those that are on s1.
func newSQLCluster(
	t *testing.T, reconciles bool,
) (c *rowCluster, client *sqlClient, reader *rowSide, keys []keyspace.Key) {
	c = newRowCluster(t, 2)
	writer, reader := c.newSide(reconciles), c.newSide(false)
	commit := func(_ context.Context, _, next *topology.Topology) error { c.Change(next, nil); return nil }
	writer.cfg.Flusher = &Flusher{Backend: writer.Backend, Log: slog.New(slog.DiscardHandler),
		Update: func(ctx context.Context, change feed.Change) (*topology.Topology, error) {
			return feed.UpdateWith(ctx, writer.Rule.Topologies, commit, change)
		}}
	c.Fill(200)
	for id := 1; id <= 200; id++ {
		if k := c.Key(id); c.Now.RowShard(&k) == 0 {
			keys = append(keys, k)
		}
	}
	client = &sqlClient{t: t, side: writer}
	cfg, err := pgconn.ParseConfig(c.Shards[0].DSN)
	if err != nil {
		t.Fatal(err)
	}
	cfg.RuntimeParams["ringside.endpoint"] = "on"
	cfg.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) {
		client.report.Note([]byte(n.Code), []byte(n.Message), []byte(n.Detail))
	}
	if client.conn, err = pgconn.ConnectConfig(t.Context(), cfg); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.conn.Conn().Close() }) // the test is over
	client.must("select ringside.report_table('users', '" + origin.ReporterOf(keys[0].Keyspace).ID + "', '{id}')")
	c.Settle()
	c.wantCached(reader, keys, 0)
	return c, client, reader, keys
}

func (s *sqlClient) exec(sql string) (last [][]byte, err error) {
	results, err := s.conn.Exec(s.t.Context(), sql).ReadAll()
	for _, result := range results {
		if n := len(result.Rows); n > 0 {
			last = result.Rows[n-1]
		}
	}
	return last, err
}

func (s *sqlClient) must(sql string) [][]byte {
	s.t.Helper()
	row, err := s.exec(sql)
	if err != nil {
		s.t.Fatalf("%s: %v", sql, err)
	}
	return row
}

func (s *sqlClient) Exec(sql string) ([][]byte, error) {
	if s.onExec != nil {
		defer s.onExec()
	}
	return s.exec(sql)
}

func (s *sqlClient) Commit(before string) error {
	commit := func() error {
		_, err := s.exec(before + "; commit")
		return err
	}
	if s.onCommit != nil {
		return s.onCommit(commit)
	}
	return commit()
}

// commit ends the open transaction as the endpoint does.
func (s *sqlClient) commit(altered bool) error {
	s.t.Helper()
	defer s.report.Reset()
	if err := s.report.Prepared(s.must(s.side.PrepareSQL("s1", altered))); err != nil {
		s.t.Fatal(err)
	}
	err := s.side.CommitSQL(s.t.Context(), "s1", s, &s.report)
	if s.conn.TxStatus() != 'I' {
		s.must("rollback")
	}
	for _, wait := range s.report.Waits() {
		wait()
	}
	return err
}

// write commits statements, which must succeed.
func (s *sqlClient) write(sql string, altered bool) {
	s.t.Helper()
	s.must("begin; " + sql)
	if err := s.commit(altered); err != nil {
		s.t.Fatalf("%s: %v", sql, err)
	}
}

// entryKind returns what the entry holds that a sidecar would read.
func (c *rowCluster) entryKind(s *rowSide, k keyspace.Key) (kind cache.EntryKind, found bool) {
	c.t.Helper()
	loc, err := s.locate(&k, "")
	if err != nil || loc.ref.Server == "" {
		return kind, false
	}
	entries, err := s.servers.Entries(c.t.Context(), loc.ref.Server, loc.ref.RunID, []string{loc.ref.Name})
	if err != nil {
		c.t.Fatal(err)
	}
	return cache.Kind(entries[0]), entries[0] != nil
}

func (c *rowCluster) wantVersion(s *rowSide, keys []keyspace.Key, version int64) {
	c.t.Helper()
	for i, row := range s.read(c.t.Context(), keys) {
		if want := fmt.Sprintf(`{"id":%s,"version":%d}`, keys[i].ShardKey, version); string(row.Body) != want {
			c.t.Fatalf("read %s, %v, want %s", row.Body, row.Err, want)
		}
	}
}

// wantCached requires the version in each read, and reads until all rows are cached.
func (c *rowCluster) wantCached(s *rowSide, keys []keyspace.Key, version int64) {
	c.t.Helper()
	rig.Await(c.t, "the rows are cached", func() bool {
		c.wantVersion(s, keys, version)
		for _, k := range keys {
			if kind, found := c.entryKind(s, k); !found || kind != cache.KindValue {
				return false
			}
		}
		return true
	})
}

func (c *rowCluster) wantPoison(s *rowSide, keys []keyspace.Key) {
	c.t.Helper()
	rig.Await(c.t, "the sidecar may use the cache", func() bool { _, found := c.entryKind(s, keys[0]); return found })
	for _, k := range keys {
		if kind, found := c.entryKind(s, k); found && kind != cache.KindPoison {
			c.t.Fatalf("the entry of %s is not poisoned", k.Text)
		}
	}
}

// Guards P3 for SQL.
func TestASQLCommitInvalidatesItsKeys(t *testing.T) {
	t.Parallel()
	c, client, reader, keys := newSQLCluster(t, false)
	epoch := c.Now.Epoch

	client.onCommit = func(commit func() error) error { c.wantPoison(reader, keys); return commit() }
	client.write("update users set version = 1", false)
	c.wantCached(reader, keys, 1)

	// The count of reported rows is lost, so PrepareSQL takes no lock.
	client.write("update users set version = 2; reset all", false)
	c.wantCached(reader, keys, 2)

	// COMMIT runs the rest of a held cursor's query.
	client.onCommit = nil
	client.must("create function bump() returns int language sql as " +
		"'update users set version = version + 1 returning 1'")
	client.write("declare held cursor with hold for select bump()", false)
	c.wantCached(reader, keys, 3)

	client.must("select bump()")
	if err := client.side.CommittedSQL(t.Context(), "s1", &client.report); err != nil {
		t.Fatal(err)
	}
	client.report.Reset()
	c.wantCached(reader, keys, 4)

	// A refused COMMIT lifts the poison.
	refusal := &pgconn.PgError{Code: "40001"}
	client.onCommit = func(func() error) error { return refusal }
	client.must("begin; update users set version = 5")
	if err := client.commit(false); !errors.Is(err, refusal) || errors.Is(err, shard.ErrOutcomeUnknown) {
		t.Fatalf("a refused commit: %v", err)
	}
	c.wantCached(reader, keys, 4)

	// A COMMIT without an answer leaves it.
	client.onCommit = func(commit func() error) error { return errors.Join(commit(), shard.ErrOutcomeUnknown) }
	client.must("begin; update users set version = 6")
	if err := client.commit(false); !errors.Is(err, shard.ErrOutcomeUnknown) {
		t.Fatalf("a lost commit: %v", err)
	}
	c.wantVersion(reader, keys, 6)
	c.wantPoison(reader, keys)
	if c.Now.Epoch != epoch {
		t.Error("the keyspace was flushed")
	}
}

func TestASQLCommitWithoutKeysFlushes(t *testing.T) {
	t.Parallel()
	c, client, reader, keys := newSQLCluster(t, true)
	client.write("set local ringside.reported = 400000; update users set version = 1", false) // too many keys
	c.wantCached(reader, keys, 1)
	client.write("alter table users disable trigger user; update users set version = 2", true)
	c.wantCached(reader, keys, 2)

	client.side.cfg.Flusher.Update = func(context.Context, feed.Change) (*topology.Topology, error) {
		return nil, &shard.StaleViewError{Shard: "s1"}
	}
	client.must("begin; truncate users")
	if err := client.commit(false); !errors.Is(err, shard.ErrOutcomeUnknown) || isStale(err) {
		t.Errorf("a commit whose flush has failed: %v", err)
	}
}

func TestASQLCommitWaitsOutAFreeze(t *testing.T) {
	t.Parallel()
	c, client, reader, keys := newSQLCluster(t, false)
	freeze := func() (from uint64) {
		from = c.Now.Epoch
		c.Change(topology.RaiseFlush(c.Now, "s1"))
		c.Advance("s1", shard.Preparing, from)
		return from
	}
	for i, level := range []string{"read committed", "repeatable read"} {
		client.must(fmt.Sprintf("begin isolation level %s; update users set version = %d", level, i+1))
		from := freeze()
		client.onExec = func() {
			if string(client.must("select ringside.holds_view()")[0]) == "f" {
				client.onExec = nil
				c.Advance("s1", shard.Done, from)
				c.wantCached(reader, keys, int64(i))
			}
		}
		if err := client.commit(false); err != nil || client.onExec != nil {
			t.Fatalf("%s: %v; it has given up the lock: %v", level, err, client.onExec == nil)
		}
		c.wantCached(reader, keys, int64(i+1))
	}

	// A transaction that had the lock before its savepoint would hold up the change that it waits for.
	freeze()
	client.must("begin; select ringside.hold_view(); update users set version = 3")
	execs := 0
	client.onExec = func() { execs++ }
	if _, stale := errors.AsType[*shard.StaleViewError](client.commit(false)); !stale || execs != 1 {
		t.Errorf("refused as stale: %v, after %d round trips", stale, execs)
	}
	c.wantVersion(reader, keys, 2)
}

func TestAFreezeEndsUnderASQLCommit(t *testing.T) {
	t.Parallel()
	c, client, reader, keys := newSQLCluster(t, false)
	from := c.Now.Epoch
	c.Change(topology.RaiseFlush(c.Now, "s1"))
	c.Advance("s1", shard.Preparing, from)
	client.must("begin; update users set version = 1")
	if err := client.report.Prepared(client.must(client.side.PrepareSQL("s1", false))); err != nil {
		t.Fatal(err)
	}
	done := shard.View{Epoch: c.Now.Epoch, Phase: shard.Done}
	if _, err := client.side.Fleet.Follow(t.Context(), "s1", client.report.View(), done, nil); err != nil {
		t.Fatal(err)
	}
	c.wantCached(reader, keys, 0)
	if err := client.side.CommitSQL(t.Context(), "s1", client, &client.report); err != nil {
		t.Fatal(err)
	}
	c.wantCached(reader, keys, 1)
}

func TestASQLCommitWithoutACacheServer(t *testing.T) {
	t.Parallel()
	c, client, reader, keys := newSQLCluster(t, false)
	c.partition(client.side, "c1")
	client.must("begin; update users set version = 1")
	if down, ok := errors.AsType[*rowroute.CacheDownError](client.commit(false)); !ok || down.Server != "c1" {
		t.Fatalf("a strict commit was not refused for c1: %v", down)
	}
	c.wantCached(reader, keys, 0)

	c.enableOutbox(client.side, 0)
	const pending = "select count(*) from ringside.outbox"
	for version := range int64(2) {
		client.write(fmt.Sprint("update users set version = ", version+1), false)
		c.wantVersion(reader, keys, version+1)
		if got := string(client.must(pending)[0]); got != fmt.Sprint(len(keys)) {
			t.Errorf("%s rows in the outbox, want %d", got, len(keys))
		}
	}
}

// Guards P11, P6 and P3: a full outbox refuses no write, does not stay full, and leaves no stale copy behind.
func TestAFlushReplacesAnOutboxThatOverflows(t *testing.T) {
	t.Parallel()
	c, client, reader, keys := newSQLCluster(t, true)
	c.partition(client.side, "c1")
	c.enableOutbox(client.side, 0)
	outbox := client.side.cfg.Outbox
	outbox.Flusher = client.side.cfg.Flusher
	client.must(fmt.Sprintf("insert into ringside.outbox (key, vnode, shard_vnode) select 'x', %d, 0 "+
		"from generate_series(1, %d)", c.rowOn("c1").CacheVnode, origin.OutboxLimit))
	client.write("update users set version = 1", false)
	c.wantVersion(reader, keys, 1)

	client.must("update ringside.outbox set at = at - interval '1 hour'")
	rig.Await(t, "the outbox is empty", func() bool {
		client.side.Fleet.Poke("s1")
		outbox.work(t.Context(), "s1")
		return string(client.must("select count(*) from ringside.outbox")[0]) == "0"
	})
	c.wantVersion(reader, keys, 1)
	c.wantCached(reader, keys, 1)
}

func TestPrepareSQLFollowsAReload(t *testing.T) {
	t.Parallel()
	c, client, reader, keys := newSQLCluster(t, true)
	if first := client.side.sqlTables(); client.side.sqlTables() != first {
		t.Error("the statements are built for each commit")
	}
	alias := []keyspace.Key{c.addKeyspace("alias:{id:int}")("alias:" + string(keys[0].ShardKey))}
	c.wantCached(reader, alias, 0)
	client.write("update users set version = 1", false) // the new keyspace has no trigger yet
	c.wantVersion(reader, append(alias, keys...), 1)
}
