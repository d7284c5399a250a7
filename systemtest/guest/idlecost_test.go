package guest

import (
	"encoding/binary"
	"fmt"
	"io"
	"net/url"
	"sync/atomic"
	"testing"
	"time"

	"ringside/internal/rig"
)

// A statementCounter relays connections to a PostgreSQL server, and counts them and their statements.
type statementCounter struct {
	dsn                  string
	sessions, statements atomic.Int64
}

func countStatements(c *cluster, dsn string) *statementCounter {
	c.t.Helper()
	address, err := url.Parse(dsn)
	rig.Must(c.t, err)
	counter := &statementCounter{}
	tap := func() (toServer, toClient rig.Copier) { return counter.count, nil }
	address.Host = rig.NewRelay(c.t, address.Host, tap).Addr()
	counter.dsn = address.String()
	return counter
}

func (s *statementCounter) count(server io.Writer, client io.Reader) error {
	s.sessions.Add(1)
	defer s.sessions.Add(-1)
	sent := io.TeeReader(client, server)
	for header := make([]byte, 4); ; header = make([]byte, 5) { // the first message has no type
		if _, err := io.ReadFull(sent, header); err != nil {
			return err
		}
		if header[0] == 'Q' || header[0] == 'E' { // Query, Execute
			s.statements.Add(1)
		}
		if _, err := io.CopyN(io.Discard, sent, int64(binary.BigEndian.Uint32(header[len(header)-4:]))-4); err != nil {
			return err
		}
	}
}

// The sidecar's timers pace its statements, so a busy machine makes them fewer. A window that has more, because
// something was still going on, is followed by another.
func TestAnIdleSidecarCostsLittle(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := prepare(t, plan{
		schema:    `create table users (id bigint primary key, name text)`,
		keyspaces: []string{keyspace("user", "user:{id:int}", "users", "value: name")},
		sidecars:  2, viewTTL: "1s",
	})
	c.first().MustStart()
	rig.Eventually(t, c.first().following) // so it is not the second one that follows the log

	d := c.databases[0]
	shard, catalog := countStatements(c, d.DSN), countStatements(c, d.DSN)
	c.Plan.Shards[0].DSN, c.Plan.Catalog = shard.dsn, catalog.dsn
	idle := c.sidecars[1]
	idle.MustStart()
	idle.Want("OK", "SET", "user:1", "Ada")
	c.awaitFollowing()
	idle.Want("Ada", "GET", "user:1") // it stays cached, so the sidecar verifies it from time to time

	rig.Eventually(t, func() error {
		if n := shard.sessions.Load(); n != 1 {
			return fmt.Errorf("%d sessions on the shard", n)
		}
		began, onShard, onCatalog := time.Now(), shard.statements.Load(), catalog.statements.Load()
		const window = 30 // statements on the shard
		rig.Eventually(t, func() error {
			if n := shard.statements.Load() - onShard; n < window {
				return fmt.Errorf("only %d statements on the shard", n)
			}
			return nil
		})
		onShard, onCatalog = shard.statements.Load()-onShard, catalog.statements.Load()-onCatalog
		seconds, sessions := time.Since(began).Seconds(), shard.sessions.Load()
		cost := fmt.Sprintf("in %.1f s, %d statements on the shard over %d sessions, and %d on the catalog",
			seconds, onShard, sessions, onCatalog)
		if float64(onShard) > 3*seconds || float64(onCatalog) > seconds || sessions > 1 {
			return fmt.Errorf("too much: %s", cost)
		}
		t.Log(cost)
		return nil
	})
}
