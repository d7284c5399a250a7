package rows

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/prometheus/client_golang/prometheus"

	"ringside/cache"
	"ringside/internal/local/childproc"
	"ringside/internal/rig"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
	"ringside/sidecar/internal/rowroute"
	"ringside/sidecar/internal/testrig"
)

func TestEnqueueResult(t *testing.T) {
	unreachable := &cache.ServerError{Server: "c1", Err: errors.New("unreachable")}
	down := &shard.DownError{Shard: "s1", Err: errors.New("gone")}
	for _, c := range []struct {
		what           string
		err, poisonErr error
		is, is2        error
	}{
		{"not poisoned", nil, unreachable, cache.ErrRemembered, nil},
		{"not poisoned, and the commit is lost", down, unreachable, down, nil},
		{"not poisoned, no room", origin.ErrOutboxFull, unreachable, origin.ErrOutboxFull, unreachable.Err},
	} {
		got := enqueueResult(c.err, c.poisonErr)
		if !errors.Is(got, c.is) || c.is2 != nil && !errors.Is(got, c.is2) {
			t.Errorf("%s: %v", c.what, got)
		}
		if _, refused := errors.AsType[*cache.ServerError](got); refused != (c.err == origin.ErrOutboxFull) {
			t.Errorf("%s: refused because of the cache server: %v", c.what, refused)
		}
	}
}

func TestPauseAfterABatch(t *testing.T) {
	failed := errors.New("unreachable")
	for _, c := range []struct {
		what     string
		b        batchResult
		failures int
		minAge   time.Duration
		want     time.Duration
	}{
		{"there may be more", batchResult{found: 3, gone: 3}, 0, time.Second, 0},
		{"nothing whose turn it is", batchResult{}, 0, 300 * time.Millisecond, 300*time.Millisecond + outboxTurns.Step},
		{"the first failure", batchResult{found: 3, gone: 2, err: failed}, 0, 0, outboxRetry},
		{"the third", batchResult{found: 3, err: failed}, 2, 0, 4 * outboxRetry},
		{"failing for ever", batchResult{found: 3, err: failed}, 1000, 0, outboxMaxRetry},
	} {
		if got := pauseAfter(c.b, c.failures, c.minAge); got != c.want {
			t.Errorf("%s: %v, want %v", c.what, got, c.want)
		}
	}
}

// enableOutbox makes a sidecar's writes bounded. The result starts its Outbox, which has the given rank.
func (c *rowCluster) enableOutbox(s *rowSide, rank int) (startOutbox func()) {
	s.cfg.Outbox = &Outbox{backend: s.Backend, rank: func() int { return rank }, log: slog.New(slog.DiscardHandler),
		met: newOutboxMetrics(prometheus.NewRegistry()), states: map[string]*outboxState{}}
	return func() { c.Go(s.cfg.Outbox.Run) }
}

// partition makes a cache server unreachable for one sidecar, by pointing it at a free port.
func (c *rowCluster) partition(s *rowSide, server string) {
	c.t.Helper()
	port, err := childproc.FreePort()
	if err != nil {
		c.t.Fatal(err)
	}
	configs := make([]cache.ServerConfig, len(c.Now.Caches))
	for i, x := range c.Now.Caches {
		if configs[i] = (cache.ServerConfig{Name: x.Name, Addr: x.Addr, RunID: x.RunID}); x.Name == server {
			configs[i].Addr = net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
		}
	}
	if err := s.servers.Apply(configs); err != nil {
		c.t.Fatal(err)
	}
}

// rowOn finds a row whose copy is on a server.
func (c *rowCluster) rowOn(server string) keyspace.Key {
	c.t.Helper()
	for id := 1; id < 1000; id++ {
		if k := c.Key(id); c.Now.Caches[c.Now.CacheOf(k.CacheVnode)].Name == server {
			return k
		}
	}
	c.t.Fatalf("no row is on %s", server)
	return keyspace.Key{}
}

func (s *rowSide) version(t *testing.T, k keyspace.Key) int64 {
	t.Helper()
	row := s.read(t.Context(), []keyspace.Key{k})[0]
	if row.Err != nil {
		t.Fatalf("%s: %v", k.Text, row.Err)
	}
	v, err := testrig.VersionOf(row.Body)
	if err != nil {
		t.Fatal(err)
	}
	return v
}

// increment adds one to a row's version, and returns how long the write took.
func (s *rowSide) increment(t *testing.T, k keyspace.Key) (time.Duration, error) {
	t.Helper()
	begun := time.Now()
	_, err := s.Write(t.Context(), keyspace.Op{Kind: keyspace.Increment, Key: k, Column: "version", Delta: 1})
	return time.Since(begun), err
}

// isCached reports whether c1 has a value of the row.
func (c *rowCluster) isCached(k keyspace.Key) bool {
	c.t.Helper()
	name := cache.AppendName(nil, c.Now.Generation(k.CacheVnode), c.Now.Flush(k.ShardVnode), k.Text)
	entry, err := c.Client("c1").Get(c.t.Context(), string(name)).Bytes()
	return err == nil && cache.Kind(entry) == cache.KindValue
}

// Guards P3 for bounded writes. The writer's sidecar cannot reach the server with the old copy, and another sidecar
// can. Once the write is acknowledged, that sidecar never serves the copy, before or after its deletion.
func TestABoundedWriteIsNotHiddenByACopyThatIsLeft(t *testing.T) {
	c := newRowCluster(t, 2)
	a, b := c.newSide(true), c.newSide(true)
	c.enableOutbox(a, 0)()
	startOutbox := c.enableOutbox(b, 1)
	c.Fill(1000)
	k := c.rowOn("c1")
	rig.Await(t, "the row is cached", func() bool { return b.version(t, k) == 0 && c.isCached(k) })
	c.partition(a, "c1")

	took, err := a.increment(t, k)
	if err != nil {
		t.Fatal(err)
	}
	if took < rowroute.PhaseHold(c.ViewTTL) {
		t.Errorf("the write was acknowledged after %v, although its copy was left", took)
	}
	if !c.isCached(k) {
		t.Fatal("the copy is gone: nothing is shown")
	}
	for i := range 20 {
		if got := b.version(t, k); got != 1 {
			t.Fatalf("read %d through the other sidecar gives version %d, 1 was acknowledged", i, got)
		}
	}
	if b.version(t, c.rowOn("c2")) != 0 {
		t.Error("another row cannot be read")
	}

	startOutbox()
	rig.Await(t, "the other sidecar deletes the copy", func() bool { return !c.isCached(k) })
	rig.Await(t, "the row is cached again", func() bool {
		if got := b.version(t, k); got != 1 {
			t.Fatalf("version %d, 1 was acknowledged", got)
		}
		return c.isCached(k)
	})
	if p := b.Fleet.Pools(); p[0].Outbox+p[1].Outbox != 0 {
		t.Errorf("%+v", p)
	}
	// From here on, b's outbox deletes the copy while the write waits.
	for v := int64(2); v < 6; v++ {
		took, err := a.increment(t, k)
		if err != nil {
			t.Fatal(err)
		}
		if got := b.version(t, k); got != v {
			t.Fatalf("version %d, %d was acknowledged", got, v)
		}
		t.Logf("acknowledged after %v", took)
		rig.Await(t, "the row is cached again", func() bool { return b.version(t, k) == v && c.isCached(k) })
	}
}

// Guards P3 and P11: a write that cannot poison is refused if it is strict, but not for a full outbox.
func TestAWriteThatCannotBeEnqueuedIsRefused(t *testing.T) {
	c := newRowCluster(t, 2)
	a := c.newSide(true)
	c.Fill(1000)
	k := c.rowOn("c1")
	if a.version(t, k) != 0 {
		t.Fatal("not a new row")
	}
	c.partition(a, "c1")
	_, err := a.increment(t, k)
	if down, ok := errors.AsType[*rowroute.CacheDownError](err); !ok || down.Server != "c1" {
		t.Errorf("%v", err)
	}
	if got := a.version(t, k); got != 0 {
		t.Errorf("version %d of a row whose write was refused", got)
	}
	c.enableOutbox(a, 0)
	for _, sh := range c.Shards {
		c.execute(sh.DSN, fmt.Sprintf(
			`insert into ringside.outbox (key, vnode, shard_vnode) select 'x', 0, 0 from generate_series(1, %d)`,
			origin.OutboxLimit))
	}
	if _, err := a.increment(t, k); err != nil || a.version(t, k) != 1 {
		t.Errorf("with a full outbox: %v", err)
	}
}

// A committed write whose server fails between poison and clean goes to the outbox. A failed write does not.
func TestABoundedWriteThatCannotBeCleanedIsEnqueued(t *testing.T) {
	c := newRowCluster(t, 2)
	a := c.newSide(true)
	c.enableOutbox(a, 0)
	c.Fill(1000)
	k := c.rowOn("c1")
	keys := []keyspace.Key{k}
	wait := a.cfg.Outbox.complete(t.Context(), "s1", keys, &cache.CleanError{Err: errors.New("unreachable")})
	if wait == nil {
		t.Fatal("it is not remembered")
	}
	wait()
	if a.cfg.Outbox.complete(t.Context(), "s1", keys, &shard.DownError{Shard: "s1", Err: errors.New("gone")}) != nil {
		t.Error("a failed write is remembered")
	}
	if p := a.Fleet.Pools()[0]; p.Outbox != 1 {
		t.Errorf("%d rows are remembered", p.Outbox)
	}
}

// execute runs a statement on a shard.
func (c *rowCluster) execute(dsn, sql string) {
	c.t.Helper()
	conn, err := pgx.Connect(c.t.Context(), dsn)
	if err == nil {
		_, err = conn.Exec(c.t.Context(), sql)
	}
	if err != nil {
		c.t.Fatal(err)
	}
	if err := conn.Close(c.t.Context()); err != nil {
		c.t.Fatal(err)
	}
}
