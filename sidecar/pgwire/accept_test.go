package pgwire

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/prometheus/client_golang/prometheus"

	"ringside/internal/rig"
	"ringside/sidecar/topology"
)

var shardsToAskFor = []topology.Shard{{Name: "s1", Weight: 1}, {Name: "s2", Weight: 1}}

func TestResolveDatabase(t *testing.T) {
	formatOne, err1 := topology.Bootstrap(nil, shardsToAskFor)
	formatTwo, err2 := topology.Found(topology.NewID(), nil, shardsToAskFor, false)
	shardless, err3 := topology.Found(topology.NewID(), nil, nil, false)
	if err1 != nil || err2 != nil || err3 != nil {
		t.Fatal(err1, err2, err3)
	}
	for _, test := range []struct {
		topology          *topology.Topology
		asked, want, cure string
	}{
		{formatTwo, "app", "", ""},
		{formatTwo, "app/s2", "s2", ""},
		{formatTwo, "App", "3D000", `serves the database "app"`},
		{formatTwo, "shop/s2", "3D000", `serves the database "app"`},
		{formatTwo, "app/", "3D000", "s1, s2"},
		{formatTwo, "app/s2/s2", "3D000", "s1, s2"},
		{formatOne, "app", "55000", "`ringside cluster upgrade`"},
		{shardless, "app", "55000", "`ringside shard add`"},
	} {
		got, refusal := resolveDatabase(test.asked, "app", test.topology)
		text := ""
		if refusal != nil {
			got, text = refusal.Code, refusal.Message+refusal.Hint
		}
		if got != test.want || !strings.Contains(text, test.cure) {
			t.Errorf("%s: got %q %s, want %q with %s", test.asked, got, text, test.want, test.cure)
		}
	}
}

// countedFiles is a budget of descriptors.
type countedFiles struct{ free atomic.Int64 }

func (f *countedFiles) Return(n int) { f.free.Add(int64(n)) }

func (f *countedFiles) Borrow(n int) bool {
	if f.free.Add(-int64(n)) < 0 {
		f.Return(n)
		return false
	}
	return true
}

// absentShards fail the only request that the server makes without a client.
type absentShards struct{ Shards }

func (absentShards) SystemCatalog(context.Context, string) (string, []byte, error) {
	return "", nil, net.ErrClosed
}

// newShardlessServer returns a server for a cluster of format 1, so that no client reaches a shard.
func newShardlessServer(t *testing.T, listen string, files Descriptors) *Server {
	t.Helper()
	formatOne, err := topology.Bootstrap(nil, shardsToAskFor)
	if err != nil {
		t.Fatal(err)
	}
	held := &topology.Holder{}
	held.Publish(formatOne)
	s, err := New(Config{
		Listen: listen, Database: "app", Users: map[string]User{"app": {Password: "sesame"}}, MaxClients: 100,
		MaxMessage: 1 << 20, MaxStatements: 1, QueueLimit: 1, QueryWait: time.Second, ViewTTL: time.Second,
	}, Deps{
		Topology: held, Shards: absentShards{}, Descriptors: files,
		Registerer: prometheus.NewRegistry(), Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// Every way in which a connection can end gives its place and its descriptor back.
func TestAdmission(t *testing.T) {
	files := &countedFiles{}
	files.Return(1)
	s := newShardlessServer(t, "127.0.0.1:0", files)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- s.Run(ctx) }()
	<-s.Ready()
	awaitClients := func(n int64) {
		t.Helper()
		rig.Await(t, fmt.Sprint(n, " clients and no surplus connection"), func() bool {
			return s.clients.Load() == n && s.surplus.Load() == 0
		})
	}
	refused := func(password, database, code string) {
		t.Helper()
		_, err := pgconn.Connect(ctx, fmt.Sprintf("postgres://app:%s@%s/%s?sslmode=disable", password, s.Addr(), database))
		if err == nil || !strings.Contains(err.Error(), code) {
			t.Fatalf("got %v, want SQLSTATE %s", err, code)
		}
	}
	silent := func() net.Conn {
		t.Helper()
		conn, err := net.Dial("tcp", s.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		return conn
	}

	for _, test := range [][3]string{{"wrong", "app", "28P01"}, {"sesame", "shop", "3D000"}, {"sesame", "app", "55000"}} {
		refused(test[0], test[1], test[2])
		awaitClients(0)
	}

	first := silent()
	refused("sesame", "app", "53300")
	awaitClients(1)
	s.surplus.Add(maxSurplus)
	if got, _ := io.ReadAll(silent()); !strings.Contains(string(got), "53300") {
		t.Errorf("a connection beyond the surplus got %q", got)
	}
	s.surplus.Add(-maxSurplus)
	if failed, full := s.failedLogins.Load(), s.refusedClients.Load(); failed != 1 || full != 2 {
		t.Errorf("counted %d failed logins and %d refused clients, want 1 and 2", failed, full)
	}

	stop()
	if err := <-ended; err != nil {
		t.Error(err)
	}
	if _, err := io.ReadAll(first); err != nil || files.free.Load() != 1 {
		t.Errorf("after the stop, the login under way got %v, and %d descriptors are free", err, files.free.Load())
	}
}

func TestRunSaysThatThePortIsTaken(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	s := newShardlessServer(t, taken.Addr().String(), nil)
	want := "listening for PostgreSQL clients on " + taken.Addr().String()
	if err := s.Run(t.Context()); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v", err)
	}
	if err := s.Drain(t.Context()); err != nil {
		t.Errorf("Drain: %v", err)
	}
}
