package guest

import (
	byteorder "encoding/binary"
	"fmt"
	"io"
	"net"
	"net/url"
	"sync/atomic"
	"testing"
	"time"
)

// A statementCounter relays connections to a PostgreSQL server, and counts them and their statements.
type statementCounter struct {
	dsn                  string
	sessions, statements atomic.Int64
}

func countStatements(c *cluster, dsn string) *statementCounter {
	c.Helper()
	address, err := url.Parse(dsn)
	c.must(err)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	c.must(err)
	c.Cleanup(func() { _ = listener.Close() }) // the connections end with their sidecar
	server := address.Host
	address.Host = listener.Addr().String()
	counter := &statementCounter{dsn: address.String()}
	go func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			go counter.relay(client, server)
		}
	}()
	return counter
}

func (s *statementCounter) relay(client net.Conn, address string) {
	defer client.Close()
	server, err := net.Dial("tcp", address)
	if err != nil {
		return
	}
	defer server.Close()
	s.sessions.Add(1)
	defer s.sessions.Add(-1)
	go func() {
		_, _ = io.Copy(client, server) // either side may end it
		_ = client.Close()
	}()
	sent := io.TeeReader(client, server)
	for header := make([]byte, 4); ; header = make([]byte, 5) { // the first message has no type
		if _, err := io.ReadFull(sent, header); err != nil {
			return
		}
		if header[0] == 'Q' || header[0] == 'E' { // Query, Execute
			s.statements.Add(1)
		}
		if _, err := io.CopyN(io.Discard, sent, int64(byteorder.BigEndian.Uint32(header[len(header)-4:]))-4); err != nil {
			return
		}
	}
}

// The sidecar's timers pace its statements, so a busy machine makes them fewer. A window that has more, because
// something was still going on, is followed by another.
func TestAnIdleSidecarCostsLittle(t *testing.T) {
	t.Parallel()
	c := prepare(t, plan{
		schema:    `create table users (id bigint primary key, name text)`,
		keyspaces: []string{keyspace("user", "user:{id:int}", "users", "value: name")},
		sidecars:  2, viewTTL: "1s",
	})
	c.first().start()
	c.eventually(c.first().following) // so it is not the second one that follows the log

	d := c.databases[0]
	shard, catalog := countStatements(c, d.DSN), countStatements(c, d.DSN)
	d.listed, d.DSN = fmt.Sprintf("dsn: %q", shard.dsn), catalog.dsn
	idle := c.sidecars[1]
	idle.start()
	idle.want("OK", "SET", "user:1", "Ada")
	c.awaitFollowing()
	idle.want("Ada", "GET", "user:1") // it stays cached, so the sidecar verifies it from time to time

	c.eventually(func() error {
		if n := shard.sessions.Load(); n != 1 {
			return fmt.Errorf("%d sessions on the shard", n)
		}
		began, onShard, onCatalog := time.Now(), shard.statements.Load(), catalog.statements.Load()
		const window = 30 // statements on the shard
		c.eventually(func() error {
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
