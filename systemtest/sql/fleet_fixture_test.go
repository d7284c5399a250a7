package sql

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"

	"ringside/internal/local/realpgbouncer"
	"ringside/internal/rig"
)

// A fleet is a cluster of many sidecars on two shards, each of which owns half of the rows.
type fleet struct {
	*cluster
	withSQL []string // the section postgres
	pods    atomic.Pointer[[]*pod]
	nextID  int64
}

// A pod is a sidecar with an application, which owns one row of users.
type pod struct {
	*rig.Sidecar
	sql      bool
	id       int64
	replaced atomic.Bool // from before it is stopped
	writing  sync.Mutex  // held from a write of its row to the last read that checks it

	mu   sync.Mutex // guards conn
	conn *pgx.Conn
}

// startFleet returns a fleet with one pod, which has the SQL port. With pooled, the shards and the catalog are behind
// PgBouncer.
func startFleet(t testing.TB, p plan, pooled bool) *fleet {
	t.Helper()
	p.shards = 2
	f := &fleet{cluster: startServers(t, p, 1)}
	f.withSQL = f.Plan.SQL
	f.pods.Store(new([]*pod))
	for i := range f.Plan.Shards {
		if shard := &f.Plan.Shards[i]; pooled {
			shard.Keys = []string{fmt.Sprintf("direct_dsn: %q", shard.DSN)}
			shard.DSN = realpgbouncer.Start(t, shard.DSN, realpgbouncer.Options{MaxClients: 1000}).DSN()
		}
	}
	f.Plan.Catalog = f.Plan.Shards[0].DSN
	first := f.grow(1, true)[0]
	first.MustRun("table", "shard", "--wait", "--by", "id", "users")
	first.MustRun("table", "shard", "--wait", "--by", "tenant", "orders")
	return f
}

func (f *fleet) all() []*pod { return *f.pods.Load() }

// grow starts n pods at once, as a deployment does, and returns them when they are ready.
func (f *fleet) grow(n int, sql bool) (added []*pod) {
	f.Helper()
	if f.Plan.SQL = nil; sql {
		f.Plan.SQL = f.withSQL
	}
	for range n {
		f.nextID++
		p := &pod{Sidecar: f.AddNamed(fmt.Sprintf("pod-%03d", f.nextID)), sql: sql, id: f.nextID}
		rig.Must(f, p.Launch())
		added = append(added, p)
	}
	for _, p := range added {
		rig.Must(f, p.AwaitReady(f.Context()))
	}
	f.pods.Store(new(slices.Concat(f.all(), added)))
	return added
}

// query runs a statement on the pod's one connection, and returns its only value; "" if it has no row.
func (p *pod) query(t testing.TB, sql string, args ...any) (value string, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.conn == nil {
		if p.conn, err = pgx.Connect(t.Context(), dsn(p.Postgres, "app", "app")); err != nil {
			return "", err
		}
	}
	rows, _ := p.conn.Query(t.Context(), sql, args...) // ForEachRow returns the error
	_, err = pgx.ForEachRow(rows, []any{&value}, func() error { return nil })
	return value, err
}

// disconnect makes the next query log in again.
func (p *pod) disconnect(t testing.TB) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.conn != nil {
		_ = p.conn.Close(t.Context()) // its sidecar may be gone
		p.conn = nil
	}
}

const (
	setNameSQL = `insert into users (id, name) values ($1, $2) on conflict (id) do update set name = excluded.name`
	getNameSQL = `select name from users where id = $1`
)
