package realpg

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/local/childproc"
)

// Replication says whether a primary's commits wait for its standby.
type Replication bool

// The kinds of Replication.
const (
	Synchronous  Replication = true
	Asynchronous Replication = false
)

// standbyName is the application_name of a standby that has no cluster_name.
const standbyName = "walreceiver"

// Pair is a primary with a standby that can take its place once. Its methods fail the test that has made it.
type Pair struct {
	t                childproc.TB
	primary, standby *Server
}

// Pair gives s a standby until Failover or the end of the test. s must have a temporary data directory.
func (s *Server) Pair(t childproc.TB, r Replication) *Pair {
	t.Helper()
	p := &Pair{t: t, primary: s, standby: s.Standby(t)} // first, so that the standby does not inherit the setting
	p.CatchUp()
	if r == Synchronous {
		t.Cleanup(func() {
			if p.standby.running() && s.running() {
				p.setStandbyNames("")
			}
		})
		p.setStandbyNames(standbyName)
		p.awaitStandby("sync_state = 'sync'")
	}
	return p
}

func (p *Pair) setStandbyNames(names string) {
	p.t.Helper()
	p.must(p.primary.exec("alter system set synchronous_standby_names = '" + names + "'"))
	p.must(p.primary.exec("select pg_reload_conf()"))
	p.await("current_setting('synchronous_standby_names') = '" + names + "'")
	p.must(p.primary.exec("checkpoint")) // commits obey the setting once the checkpointer has read it
}

// CatchUp returns when the standby has all that the primary has written so far.
func (p *Pair) CatchUp() {
	p.t.Helper()
	var lsn string
	p.must(p.primary.admin(context.Background(), func(ctx context.Context, c *pgx.Conn) error {
		return c.QueryRow(ctx, "select pg_logical_emit_message(true, 'realpg', '')::text").Scan(&lsn)
	}))
	p.awaitStandby("flush_lsn >= '" + lsn + "'")
}

// Stall lets the standby catch up, and then stops its processes. The primary goes on listing it in pg_stat_replication
// for wal_sender_timeout.
func (p *Pair) Stall() {
	p.t.Helper()
	p.CatchUp()
	p.must(p.standby.Pause())
}

// Resume ends a stall.
func (p *Pair) Resume() {
	p.t.Helper()
	p.must(p.standby.Resume())
}

// Failover kills the primary and promotes the standby at the primary's address. What was written during a stall is
// lost. The primary's *Server then stands for the promoted server, which has no standby until the next call of Pair.
func (p *Pair) Failover() {
	p.t.Helper()
	p.must(p.primary.Kill())
	p.must(p.standby.Kill()) // which discards the WAL in its socket
	p.primary.mu.Lock()
	p.primary.dir, p.standby.dir = p.standby.dir, p.primary.dir
	p.primary.root, p.standby.root = p.standby.root, p.primary.root
	p.primary.mu.Unlock()
	p.must(p.standby.Stop())

	conf, err := os.OpenFile(filepath.Join(p.primary.dir, "postgresql.auto.conf"), os.O_APPEND|os.O_WRONLY, 0)
	p.must(err)
	// The server would stream from itself, and might notice the promotion only after five seconds.
	_, err = conf.WriteString("primary_conninfo = ''\nwal_retrieve_retry_interval = '50ms'\n")
	p.must(errors.Join(err, conf.Close()))
	p.must(p.primary.start(context.Background()))
	p.must(p.primary.exec("select pg_promote(false)"))
	p.await("not pg_is_in_recovery()")
}

func (p *Pair) awaitStandby(condition string) {
	p.t.Helper()
	p.await("exists (select from pg_stat_replication where application_name = '" + standbyName + "' and " +
		condition + ")")
}

// await returns when an SQL condition holds on the primary.
func (p *Pair) await(condition string) {
	p.t.Helper()
	p.must(p.primary.admin(context.Background(), func(ctx context.Context, c *pgx.Conn) error {
		for {
			var holds bool
			if err := c.QueryRow(ctx, "select "+condition).Scan(&holds); err != nil {
				return fmt.Errorf("wait until %s: %w", condition, err)
			}
			if holds {
				return nil
			}
			time.Sleep(askEvery) // ctx ends the next query
		}
	}))
}

func (p *Pair) must(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatalf("PostgreSQL on port %d and its standby: %v", p.primary.port, err)
	}
}
