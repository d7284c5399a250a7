package rig

import (
	"context"
	"os"
	"sync"
	"testing"

	"ringside/internal/local/realpg"
	"ringside/internal/local/realredis"
)

// Postgres returns one of the run's servers. It belongs to the test's permit, so no other test uses it meanwhile: the
// test may count its sessions and locks, and a new replication slot waits for no foreign transaction. The test makes
// databases and roles there, which are dropped at its end. To stop or configure a server, use OwnPostgres.
func Postgres(t testing.TB) *realpg.Server {
	t.Helper()
	if isShared(t) {
		t.Fatal("a shared fixture outlives its permit: use rig.OwnPostgres")
	}
	r := runOf(t)
	return r.servers.use(t, r.permits.acquire(t))
}

// OwnPostgres starts a server that the test may kill, pause or configure. It has the database app.
func OwnPostgres(t testing.TB, settings map[string]string) *realpg.Server {
	t.Helper()
	Permit(t)
	return realpg.Alone(t, settings)
}

// Redis starts a server with these arguments. That takes milliseconds, so tests share none.
func Redis(t testing.TB, args ...string) *realredis.Server {
	t.Helper()
	Permit(t)
	return realredis.T(t, args...)
}

// serverPool has the PostgreSQL server of each slot that this binary has used.
type serverPool struct {
	mu     sync.Mutex
	bySlot map[int]*pooledServer
}

type pooledServer struct {
	*realpg.Server
	users int
}

func (p *serverPool) use(t testing.TB, slot int) *realpg.Server {
	t.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.bySlot == nil {
		p.bySlot = map[int]*pooledServer{}
	}
	if p.bySlot[slot] == nil {
		server, err := openServer(current.dir.Postgres(slot))
		Must(t, err)
		p.bySlot[slot] = &pooledServer{Server: server}
	}
	s := p.bySlot[slot]
	s.users++
	t.Cleanup(func() {
		p.mu.Lock()
		s.users--
		last := s.users == 0
		p.mu.Unlock()
		if last {
			Must(t, s.DropRoles())
		}
	})
	return s.Server
}

func openServer(dir string) (*realpg.Server, error) {
	if _, err := os.Stat(dir); err == nil { // the runner has started it
		return realpg.Attach(context.Background(), dir)
	}
	server, err := realpg.Start(context.Background(), realpg.Options{Dir: dir, Settings: realpg.TestSettings(nil)})
	if err == nil {
		current.exit.add(func() { current.exit.fail(server.Stop()) })
	}
	return server, err
}

// Template returns a function that makes a database for one test on its Postgres, and returns the DSN. The database is
// a copy of one that fill has prepared, once for each server. fill must close its connections, and create no role.
func Template(fill func(t testing.TB, dsn string)) func(testing.TB) string {
	var (
		mu    sync.Mutex
		names = map[*realpg.Server]string{}
	)
	nameOn := func(t testing.TB, server *realpg.Server) string {
		mu.Lock()
		defer mu.Unlock()
		if names[server] == "" {
			name, dsn := server.Template(t)
			fill(t, dsn)
			names[server] = name
		}
		return names[server]
	}
	return func(t testing.TB) string {
		t.Helper()
		server := Postgres(t)
		return server.DatabaseFrom(t, nameOn(t, server))
	}
}
