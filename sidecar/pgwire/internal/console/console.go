package console

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/each"
	"ringside/sidecar/internal/sqlstats"
)

// Database is the name by which clients ask for the console.
const Database = "pgbouncer"

const (
	maxMessage = 16 << 10
	// writeWithin is how long a client may take to read an answer, and goodbyeWithin the last error.
	writeWithin   = 30 * time.Second
	goodbyeWithin = time.Second
	// rowsPerWrite keeps the output buffer small when thousands of clients are listed.
	rowsPerWrite = 256
)

// Settings are those of the endpoint that the console shows.
type Settings struct {
	Listen, Database                      string
	MaxClients, MaxMessage, MaxStatements int
	QueryWait, IdleTransaction            time.Duration
}

// Console answers a client of Database.
type Console struct {
	User     string // of the client
	Settings func() Settings
	// Snapshot returns the endpoint's state, with its Clients and Sessions if connections is set.
	Snapshot func(connections bool) (sqlstats.Snapshot, error)
}

// session is one client of the console.
type session struct {
	*Console
	ctx     context.Context
	conn    net.Conn
	backend *pgproto3.Backend
	failed  bool // an extended query has failed, so messages are skipped until Sync
}

// Serve answers an authenticated client until it leaves or ctx ends. The caller closes conn.
func (c *Console) Serve(ctx context.Context, conn net.Conn) {
	s := &session{Console: c, ctx: ctx, conn: conn, backend: pgproto3.NewBackend(conn, conn)}
	s.backend.SetMaxBodyLen(maxMessage)
	defer context.AfterFunc(ctx, func() {
		_ = conn.SetReadDeadline(time.Now()) // an error means that conn is closed, which ends the read too
		_ = conn.SetWriteDeadline(time.Now().Add(goodbyeWithin))
	})()
	s.greet()
	for s.flush() == nil {
		message, err := s.backend.Receive()
		if err != nil {
			s.sayWhy(err)
			return
		}
		if !s.handle(message) {
			return
		}
	}
}

func (s *session) greet() {
	for _, p := range [...]pgproto3.ParameterStatus{
		{Name: "server_version", Value: columnsOf + "/bouncer"},
		{Name: "client_encoding", Value: "UTF8"},
		{Name: "server_encoding", Value: "UTF8"},
		{Name: "DateStyle", Value: "ISO"},
		{Name: "TimeZone", Value: "UTC"},
		{Name: "integer_datetimes", Value: "on"},
		{Name: "standard_conforming_strings", Value: "on"},
	} {
		s.backend.Send(&p)
	}
	s.backend.Send(&pgproto3.BackendKeyData{SecretKey: make([]byte, 4)}) // there is nothing to cancel
	s.ready()
}

func (s *session) ready() { s.backend.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'}) }

func (s *session) flush() error {
	within := writeWithin
	if s.ctx.Err() != nil {
		within = goodbyeWithin
	}
	if err := s.conn.SetWriteDeadline(time.Now().Add(within)); err != nil {
		return err
	}
	return s.backend.Flush()
}

// handle reports whether the connection goes on.
func (s *session) handle(message pgproto3.FrontendMessage) bool {
	switch m := message.(type) {
	case *pgproto3.Terminate:
		return false
	case *pgproto3.Sync:
		s.failed = false
		s.ready()
	case *pgproto3.Flush:
	case *pgproto3.Query:
		return s.failed || s.query(m.String) == nil
	case *pgproto3.Parse, *pgproto3.Bind, *pgproto3.Describe, *pgproto3.Execute, *pgproto3.Close:
		if !s.failed {
			s.failed = true
			s.refuse("ERROR", &refusal{"0A000", "the database pgbouncer speaks only the simple query protocol",
				"Use psql, default_query_exec_mode=simple_protocol with pgx, or preferQueryMode=simple with JDBC."})
		}
	default:
		s.end(&refusal{code: "08P01", message: "unexpected message in the database pgbouncer"})
		return false
	}
	return true
}

// sayWhy tells the client why no further message is read, if it still listens.
func (s *session) sayWhy(err error) {
	_, tooLong := errors.AsType[*pgproto3.ExceededMaxBodyLenErr](err)
	switch {
	case s.ctx.Err() != nil:
		s.end(&refusal{code: "57P01", message: "terminating connection because the sidecar stops"})
	case tooLong:
		s.end(&refusal{code: "54000", message: fmt.Sprintf("a command may have at most %d bytes", maxMessage)})
	default:
		s.end(&refusal{code: "08P01", message: "invalid message"})
	}
}

func (s *session) end(r *refusal) {
	s.refuse("FATAL", r)
	_ = s.flush() // the connection ends either way
}

func (s *session) refuse(severity string, r *refusal) {
	s.backend.Send(&pgproto3.ErrorResponse{
		Severity: severity, SeverityUnlocalized: severity, Code: r.code, Message: r.message, Hint: r.hint,
	})
}

func (s *session) notice(message, detail string) {
	s.backend.Send(&pgproto3.NoticeResponse{
		Severity: "NOTICE", SeverityUnlocalized: "NOTICE", Code: "00000", Message: message, Detail: detail,
	})
}

// query runs the commands of text up to the first that is refused. Its error is that of the connection.
func (s *session) query(text string) error {
	commands := split(text)
	if len(commands) == 0 {
		s.backend.Send(&pgproto3.EmptyQueryResponse{})
	}
	for _, words := range commands {
		err := s.run(words)
		if r, refused := errors.AsType[*refusal](err); refused {
			s.refuse("ERROR", r)
			break
		}
		if err != nil {
			return err
		}
	}
	s.ready()
	return nil
}

func (s *session) run(words []string) error {
	c, err := parse(words)
	switch {
	case err != nil:
		return err
	case c.view != nil:
		if err := s.show(c.view); err != nil {
			return err
		}
	default:
		s.notice(c.notice, c.detail)
	}
	s.backend.Send(&pgproto3.CommandComplete{CommandTag: []byte(c.tag)})
	return s.flush()
}

// shownTo returns connections without what pg_stat_activity hides from a role: where those of other roles come from,
// and when they were opened and used.
func shownTo(user string, connections []sqlstats.Connection) []sqlstats.Connection {
	return each.Map(connections, func(c sqlstats.Connection) sqlstats.Connection {
		if c.User != user {
			c.Remote, c.Local, c.Connected, c.Used = nil, nil, time.Unix(0, 0), time.Time{}
		}
		return c
	})
}

func (s *session) show(v *view) error {
	snapshot, err := s.Snapshot(v.connections)
	if err != nil {
		return &refusal{code: "57P03", message: err.Error()}
	}
	snapshot.Clients, snapshot.Sessions = shownTo(s.User, snapshot.Clients), shownTo(s.User, snapshot.Sessions)
	description := &pgproto3.RowDescription{}
	for _, c := range v.columns {
		description.Fields = append(description.Fields, pgproto3.FieldDescription{
			Name: []byte(c.name), DataTypeOID: c.oid, DataTypeSize: c.size, TypeModifier: -1,
		})
	}
	s.backend.Send(description)
	for i, r := range v.rows(s.Settings(), snapshot) {
		s.backend.Send(&pgproto3.DataRow{Values: r})
		if (i+1)%rowsPerWrite == 0 {
			if err := s.flush(); err != nil {
				return err
			}
		}
	}
	return nil
}
