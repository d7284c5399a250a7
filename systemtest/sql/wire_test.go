package sql

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/rig"
)

// A wire is a connection after its start-up, to an endpoint or a shard, on which a test sends messages one by one. It
// returns answers as text, in the words of describe, separated by blanks:
//
//	Columns(n:23) Row(1) Complete(SELECT 1) Ready(I)
type wire struct {
	*pgconn.HijackedConn
	t         testing.TB
	lastError pgproto3.ErrorResponse // with its message and hint
}

// dial returns a wire that is closed at the end of the test.
func dial(t testing.TB, dsn string) *wire {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), rig.Limit)
	defer cancel()
	conn, err := pgconn.Connect(ctx, dsn)
	rig.Must(t, err)
	rig.Must(t, conn.SyncConn(ctx))
	hijacked, err := conn.Hijack()
	rig.Must(t, err)
	hijacked.Frontend = pgproto3.NewFrontend(hijacked.Conn, hijacked.Conn)
	w := &wire{HijackedConn: hijacked, t: t}
	t.Cleanup(w.drop)
	return w
}

// drop closes the socket without a Terminate message. It may be called again.
func (w *wire) drop() { _ = w.Conn.Close() }

// send writes the messages at once.
func (w *wire) send(messages ...pgproto3.FrontendMessage) {
	w.t.Helper()
	for _, message := range messages {
		w.Frontend.Send(message)
	}
	rig.Must(w.t, w.Conn.SetWriteDeadline(time.Now().Add(rig.Limit)))
	rig.Must(w.t, w.Frontend.Flush())
}

// closed stands for the end of the connection among the answers.
const closed = "Closed"

// until reads up to the first answer that begins with prefix, or to the end of the connection.
func (w *wire) until(prefix string) string {
	w.t.Helper()
	answers, err := w.read(prefix)
	rig.Must(w.t, err)
	return answers
}

// read is until for any one goroutine.
func (w *wire) read(prefix string) (string, error) {
	_ = w.Conn.SetReadDeadline(time.Now().Add(rig.Limit)) // it fails on a closed connection, and so does Receive
	var answers []string
	for {
		message, err := w.Frontend.Receive()
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return "", fmt.Errorf("no %s within %v, after: %.2000s", prefix, rig.Limit, strings.Join(answers, " "))
		}
		if err != nil {
			return strings.Join(append(answers, closed), " "), nil
		}
		switch m := message.(type) {
		case *pgproto3.ErrorResponse:
			w.lastError = *m
		case *pgproto3.ReadyForQuery:
			w.TxStatus = m.TxStatus
		case *pgproto3.ParameterStatus:
			w.ParameterStatuses[m.Name] = m.Value
		}
		answer := describe(message)
		if answers = append(answers, answer); strings.HasPrefix(answer, prefix) {
			return strings.Join(answers, " "), nil
		}
	}
}

// ask sends the messages, and reads up to the first ReadyForQuery.
func (w *wire) ask(messages ...pgproto3.FrontendMessage) string {
	w.t.Helper()
	w.send(messages...)
	return w.until("Ready")
}

// query is ask for one message of the simple protocol.
func (w *wire) query(sql string) string {
	w.t.Helper()
	return w.ask(&pgproto3.Query{String: sql})
}

// cancel sends a CancelRequest with the wire's key, and returns when the other side has closed that connection.
func (w *wire) cancel() {
	w.t.Helper()
	conn, err := net.DialTimeout("tcp", w.Conn.RemoteAddr().String(), rig.Limit)
	rig.Must(w.t, err)
	defer conn.Close()
	rig.Must(w.t, conn.SetDeadline(time.Now().Add(rig.Limit)))
	request, err := (&pgproto3.CancelRequest{ProcessID: w.PID, SecretKey: w.SecretKey}).Encode(nil)
	rig.Must(w.t, err)
	_, err = conn.Write(request)
	rig.Must(w.t, err)
	_, err = io.Copy(io.Discard, conn)
	rig.Must(w.t, err)
}

// askAndCancel cancels a statement that waits inside the sidecar, and returns the answer. It keeps cancelling, since a
// cancel that overtakes its statement does nothing.
func (w *wire) askAndCancel(query *pgproto3.Query) string {
	w.t.Helper()
	w.send(query)
	answer := make(chan string, 1)
	go func() {
		text, _ := w.read("Ready") // a timeout shows as a wrong answer
		answer <- text
	}()
	rig.Within(w.t, 15*time.Second, "the end of the cancelled statement", func() bool {
		w.cancel()
		return len(answer) > 0
	})
	return <-answer
}

// describe leaves out what differs between two servers with the same data: process ids, tables' OIDs, and the wording
// of errors.
func describe(message pgproto3.BackendMessage) string {
	switch m := message.(type) {
	case *pgproto3.RowDescription:
		var columns []string
		for _, field := range m.Fields {
			columns = append(columns, fmt.Sprintf("%s:%d", field.Name, field.DataTypeOID))
		}
		return "Columns(" + strings.Join(columns, ",") + ")"
	case *pgproto3.ParameterDescription:
		return fmt.Sprintf("Parameters%v", m.ParameterOIDs)
	case *pgproto3.DataRow:
		return "Row(" + rowText(m.Values) + ")"
	case *pgproto3.CommandComplete:
		return fmt.Sprintf("Complete(%s)", m.CommandTag)
	case *pgproto3.ReadyForQuery:
		return fmt.Sprintf("Ready(%c)", m.TxStatus)
	case *pgproto3.ErrorResponse:
		if m.Severity == "FATAL" {
			return "Fatal(" + m.Code + ")"
		}
		return "Error(" + m.Code + ")"
	case *pgproto3.NoticeResponse:
		return fmt.Sprintf("Notice(%s:%s)", m.Code, m.Message)
	case *pgproto3.NotificationResponse:
		return fmt.Sprintf("Notification(%s:%s)", m.Channel, m.Payload)
	case *pgproto3.ParameterStatus:
		return fmt.Sprintf("Status(%s=%s)", m.Name, m.Value)
	case *pgproto3.CopyData:
		return fmt.Sprintf("CopyData(%q)", m.Data)
	}
	return strings.TrimPrefix(fmt.Sprintf("%T", message), "*pgproto3.")
}
