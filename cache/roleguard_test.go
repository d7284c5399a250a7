package cache

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"os"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/redis/go-redis/v9"

	"ringside/internal/local/realredis"
	"ringside/internal/rig"
)

// guarded is one server, c1, and a client of the test's own.
type guarded struct {
	*testing.T
	*Servers
	direct *redis.Client
}

func newGuarded(t *testing.T, c ServerConfig, server *realredis.Server) guarded {
	t.Helper()
	cfg := DefaultServersConfig()
	cfg.ConnectTimeout = time.Minute
	s, err := NewServers(cfg, prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	g := guarded{t, s, s.Open(ServerConfig{Addr: server.Addr()}, time.Minute)}
	t.Cleanup(func() { rig.Must(t, g.direct.Close()); rig.Must(t, s.Close()) })
	c.Name = "c1"
	rig.Must(t, s.Apply([]ServerConfig{c}))
	return g
}

func (g guarded) allows() bool { return g.Trust("c1").Allows(1, time.Now()) }

func (g guarded) blocked() bool {
	return InfoNumber(g.direct.Info(g.Context(), "clients").Val(), "blocked_clients") > 0
}

func (g guarded) changeRoleAndBack() {
	g.Helper()
	rig.Must(g, g.direct.Do(g.Context(), "REPLICAOF", "127.0.0.1", "1").Err())
	rig.Must(g, g.direct.Do(g.Context(), "REPLICAOF", "NO", "ONE").Err())
}

// Guards P3 in a sidecar that stands still: no goroutine waits on this guard.
func TestAChangeOfRoleEndsTheTrustByItself(t *testing.T) {
	server := rig.Redis(t)
	g := newGuarded(t, ServerConfig{Addr: server.Addr()}, server)
	guard, err := g.openGuard(t.Context(), "c1")
	rig.Must(t, err)
	defer guard.close()
	g.Trust("c1").guard.Store(guard)
	if rig.Await(t, "it is blocked", g.blocked); !g.allows() {
		t.Fatal("a primary is not trusted")
	}
	g.changeRoleAndBack()
	rig.Await(t, "the trust ends", func() bool { return !g.allows() })
	if err := guard.answer(time.Minute); g.allows() {
		t.Errorf("the trust is back once the answer is read: %v", err)
	}
}

func TestTheTrustOutlastsRenewalsOfTheGuard(t *testing.T) {
	rig.Permit(t)
	authority, err := realredis.NewAuthority(t.TempDir(), "ca")
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	if pem, err := os.ReadFile(authority.CA); !roots.AppendCertsFromPEM(pem) {
		t.Fatalf("no certificate in the authority's file: %v", err)
	}
	server, addr := realredis.TLS(t, authority, []string{"127.0.0.1"}, "--tls-auth-clients", "no")
	g := newGuarded(t, ServerConfig{Addr: addr, TLS: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}}, server)
	ended := make(chan bool, 1)
	go func() { ended <- g.awaitRoleChange(t.Context(), "c1", time.Millisecond) }()
	guards := map[*roleGuard]bool{}
	for deadline := time.Now().Add(time.Minute); len(guards) < 20; guards[g.Trust("c1").guard.Load()] = true {
		if !g.allows() || time.Now().After(deadline) {
			t.Fatalf("after %d guards the server is trusted: %v", len(guards), g.allows())
		}
		time.Sleep(100 * time.Microsecond)
	}
	rig.Must(t, g.direct.Do(t.Context(), "REPLICAOF", "127.0.0.1", "1").Err())
	if mayWait := <-ended; !mayWait {
		t.Error("the server is said to refuse the guard")
	}
	rig.Await(t, "the trust ends", func() bool { return !g.allows() })
}

func TestAServerIsTrustedWithoutAGuard(t *testing.T) {
	server := rig.Redis(t)
	g := newGuarded(t, ServerConfig{Addr: server.Addr()}, server)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan bool, 1)
	go func() { ended <- g.AwaitRoleChange(ctx, "c1") }()
	rig.Await(t, "it is blocked", g.blocked)
	cancel()
	if <-ended; g.Trust("c1").guard.Load() != nil {
		t.Error("a guard that was stopped still counts")
	}
	rig.Must(t, g.direct.Do(t.Context(), "ACL", "SETUSER", "default", "-blpop").Err())
	if mayWait := g.AwaitRoleChange(t.Context(), "c1"); mayWait || g.Trust("c1").guard.Load() != nil {
		t.Errorf("a server that refuses BLPOP lets it wait: %v; it is trusted: %v", mayWait, g.allows())
	}
}
