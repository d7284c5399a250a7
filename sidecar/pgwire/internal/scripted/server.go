package scripted

import (
	"bufio"
	"bytes"
	"cmp"
	"io"
	"net"
	"slices"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/each"
	"ringside/internal/sql/wire"
)

// Script runs a statement, on its server's goroutine. A Query is split at its semicolons. The script is not given the
// statements that a server skips, or refuses in a failed transaction.
type Script func(sql string, parameters [][]byte) Reply

// Reply is the answer to a statement. The zero value is a success without rows.
type Reply struct {
	Notices []pgproto3.NoticeResponse
	Rows    [][][]byte
	Failure Failure
	Code    string // the SQLSTATE of Error or Fatal; empty: XX000
}

// Row returns a Reply with one row.
func Row[T ~string | ~[]byte](values ...T) Reply {
	row := each.Map(values, func(value T) []byte { return []byte(value) })
	return Reply{Rows: [][][]byte{row}}
}

// Failure is how a statement fails.
type Failure string

// The failures. Only with LostAfter has the statement been run.
const (
	Error      Failure = "error"
	Fatal      Failure = "fatal error" // the server says that it ends the session
	LostBefore Failure = "connection lost before it"
	LostAfter  Failure = "connection lost after it" // the server goes on without answering, until it is ready
)

// Failures returns them all.
func Failures() []Failure { return []Failure{Error, Fatal, LostBefore, LostAfter} }

// Statement is one that a server has received.
type Statement struct {
	SQL     string
	First   bool // it follows a ReadyForQuery
	Skipped bool // the script has not seen it
	Failure Failure
}

// String returns a line for a transcript.
func (st Statement) String() string {
	const width = 80
	text := strings.Join(strings.Fields(strings.ReplaceAll(st.SQL, "pg_catalog.", "")), " ")
	if len(text) > width {
		text = text[:width] + "..."
	}
	switch {
	case st.Skipped:
		text += " -- skipped"
	case st.Failure != "":
		text += " -- " + string(st.Failure)
	}
	if st.First {
		return "> " + text
	}
	return "  " + text
}

// Received returns the statements that the server has read so far. Any goroutine.
func (s *Session) Received() []Statement {
	s.server.mu.Lock()
	defer s.server.mu.Unlock()
	return slices.Clone(s.server.received)
}

// Push has the server send a message unasked. Any goroutine but the loop's.
func (s *Session) Push(m pgproto3.BackendMessage) { s.server.write(m) }

// HangUp has the server close the connection. Any goroutine.
func (s *Session) HangUp() { s.server.close() }

type server struct {
	conn   net.Conn
	script Script

	status   byte
	begun    bool // a statement has come since the last ReadyForQuery
	skipping bool // until the next ReadyForQuery
	mute     bool // see LostAfter
	ended    bool

	mu       sync.Mutex
	received []Statement
}

func (s *server) serve() {
	defer s.close()
	// The buffer takes a whole pipeline, so the server records also what was sent behind a failure.
	in := pgproto3.NewBackend(bufio.NewReaderSize(s.conn, 32<<10), io.Discard)
	prepared := map[string]string{}
	var bound string
	var parameters [][]byte
	for {
		m, err := in.Receive()
		if err != nil {
			return
		}
		switch m := m.(type) {
		case *pgproto3.Query:
			awaitsSync := s.skipping // an extended message has failed
			for sql := range strings.SplitSeq(m.String, ";") {
				s.run(strings.TrimSpace(sql), nil)
			}
			if !awaitsSync {
				s.ready()
			}
		case *pgproto3.Parse:
			prepared[m.Name] = m.Query
			s.answer(&pgproto3.ParseComplete{})
		case *pgproto3.Describe:
			if m.ObjectType == wire.OfStatement {
				s.answer(&pgproto3.ParameterDescription{})
			}
			s.answer(&pgproto3.NoData{})
		case *pgproto3.Bind:
			bound, parameters = prepared[m.PreparedStatement], nil
			for _, value := range m.Parameters {
				parameters = append(parameters, bytes.Clone(value))
			}
			s.answer(&pgproto3.BindComplete{})
		case *pgproto3.Execute:
			s.run(bound, parameters)
		case *pgproto3.Close:
			s.answer(&pgproto3.CloseComplete{})
		case *pgproto3.Sync:
			s.ready()
		case *pgproto3.Terminate:
			return
		}
	}
}

func (s *server) run(sql string, parameters [][]byte) {
	if sql == "" {
		return
	}
	st := Statement{SQL: sql, First: !s.begun, Skipped: true}
	s.begun = true
	var reply Reply
	tag := strings.ToUpper(strings.Fields(sql)[0])
	switch {
	case s.skipping || s.ended:
		s.record(st)
		return
	case s.status != wire.StatusFailed || tag == "ROLLBACK":
		reply = s.script(sql, parameters)
		st.Skipped, st.Failure = false, reply.Failure
	case endsTransaction(sql):
		tag = "ROLLBACK"
	default:
		reply = Reply{Failure: Error, Code: "25P02"}
	}
	s.record(st)
	s.status = statusAfter(s.status, sql, reply.Failure == Error)
	s.reply(reply, tag)
}

func endsTransaction(sql string) bool {
	return sql == "commit" || sql == "commit and chain" || sql == "rollback" || strings.HasPrefix(sql, "prepare transaction")
}

func statusAfter(status byte, sql string, failed bool) byte {
	begins := strings.HasPrefix(sql, "begin") || strings.HasPrefix(sql, "rollback to") || sql == "commit and chain"
	switch {
	case begins && !failed:
		return wire.StatusOpen
	case endsTransaction(sql):
		return wire.StatusIdle
	case failed && status == wire.StatusOpen:
		return wire.StatusFailed
	}
	return status
}

func (s *server) reply(r Reply, tag string) {
	s.mute = s.mute || r.Failure == LostAfter
	for _, notice := range r.Notices {
		s.answer(&notice)
	}
	for _, row := range r.Rows {
		s.answer(&pgproto3.DataRow{Values: row})
	}
	report := func(severity string) {
		s.answer(&pgproto3.ErrorResponse{
			Severity: severity, SeverityUnlocalized: severity, Code: cmp.Or(r.Code, "XX000"), Message: "as scripted",
		})
	}
	switch r.Failure {
	case Error:
		report("ERROR")
		s.skipping = true
	case Fatal:
		report("FATAL")
		s.end()
	case LostBefore:
		s.end()
	default:
		s.answer(&pgproto3.CommandComplete{CommandTag: []byte(tag)})
	}
}

func (s *server) ready() {
	if s.mute {
		s.end()
	}
	s.skipping, s.begun = false, false
	s.answer(&pgproto3.ReadyForQuery{TxStatus: s.status})
}

func (s *server) record(st Statement) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.received = append(s.received, st)
}

func (s *server) answer(m pgproto3.BackendMessage) {
	if !s.skipping && !s.mute {
		s.write(m)
	}
}

func (s *server) write(m pgproto3.BackendMessage) {
	encoded, _ := m.Encode(nil)  // it fails only for a gigabyte
	_, _ = s.conn.Write(encoded) // serve ends when the connection has
}

func (s *server) end() {
	s.ended = true
	s.close()
}

func (s *server) close() { _ = s.conn.Close() }
