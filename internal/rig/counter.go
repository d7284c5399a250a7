package rig

import (
	"encoding/binary"
	"io"
	"sync/atomic"
	"testing"
)

// A StatementCounter relays connections without TLS to a PostgreSQL server, and counts what passes.
type StatementCounter struct {
	DSN                        string       // leads through it
	Sessions, Statements, Rows atomic.Int64 // Sessions are those that are open
	Logins                     atomic.Int64 // all sessions so far
}

// CountStatements puts a StatementCounter before the server of a PostgreSQL URL.
func CountStatements(t testing.TB, dsn string) *StatementCounter {
	t.Helper()
	s := &StatementCounter{}
	_, s.DSN = RelayDSN(t, dsn, func() (toServer, toClient Copier) { return s.toServer, s.toClient })
	return s
}

func (s *StatementCounter) toServer(server io.Writer, client io.Reader) error {
	s.Logins.Add(1)
	s.Sessions.Add(1)
	defer s.Sessions.Add(-1)
	sent := io.TeeReader(client, server)
	if err := skipMessage(sent); err != nil { // the first one has no type
		return err
	}
	return eachMessage(sent, func(kind byte) {
		if kind == 'Q' || kind == 'E' { // Query, Execute
			s.Statements.Add(1)
		}
	})
}

func (s *StatementCounter) toClient(client io.Writer, server io.Reader) error {
	return eachMessage(io.TeeReader(server, client), func(kind byte) {
		if kind == 'D' { // DataRow
			s.Rows.Add(1)
		}
	})
}

func eachMessage(r io.Reader, see func(kind byte)) error {
	for kind := make([]byte, 1); ; see(kind[0]) {
		if _, err := io.ReadFull(r, kind); err != nil {
			return err
		}
		if err := skipMessage(r); err != nil {
			return err
		}
	}
}

// skipMessage reads a length and the rest of its message.
func skipMessage(r io.Reader) error {
	var length uint32
	if err := binary.Read(r, binary.BigEndian, &length); err != nil {
		return err
	}
	_, err := io.CopyN(io.Discard, r, int64(length)-4)
	return err
}
