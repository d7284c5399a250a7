package login

import (
	"fmt"
	"io"
	"net"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
)

// The SQLSTATEs with which a login ends.
const (
	codeProtocolViolation    = "08P01"
	codeNotSupported         = "0A000"
	codeInvalidAuthorization = "28000"
	codeNoPrivilege          = "42501"
	codeSyntax               = "42601"

	// CodeInvalidPassword is that of a wrong password, and of an unknown user.
	CodeInvalidPassword = "28P01"
)

// Error is a refusal that the client is told of.
type Error struct {
	Code          string // SQLSTATE
	Message, Hint string

	foreign string // if not empty, the answer in the protocol that the client speaks in place of PostgreSQL's
}

func (e *Error) Error() string { return e.Message + " (SQLSTATE " + e.Code + ")" }

func violation(format string, args ...any) *Error {
	return &Error{Code: codeProtocolViolation, Message: fmt.Sprintf(format, args...)}
}

// Encode returns the error as a fatal ErrorResponse.
func (e *Error) Encode() []byte {
	if e.foreign != "" {
		return []byte(e.foreign)
	}
	return encode(&pgproto3.ErrorResponse{
		Severity: "FATAL", SeverityUnlocalized: "FATAL", Code: e.Code, Message: e.Message, Hint: e.Hint,
	})
}

func encode(messages ...pgproto3.BackendMessage) []byte {
	var out []byte
	for _, m := range messages {
		out, _ = m.Encode(out) // fails only above 1 GiB
	}
	return out
}

// How long Refuse waits for the client to close, and how much it reads meanwhile.
const (
	lingerTime  = time.Second
	lingerBytes = 64 << 10
)

// Refuse sends the error and closes the connection. It lets the client close first, because closing a socket with
// unread input resets it, which can destroy the error on its way.
func Refuse(conn net.Conn, e *Error) {
	defer conn.Close()
	if conn.SetDeadline(time.Now().Add(lingerTime)) != nil {
		return
	}
	if _, err := conn.Write(e.Encode()); err != nil {
		return
	}
	if half, ok := conn.(interface{ CloseWrite() error }); ok && half.CloseWrite() == nil {
		_, _ = io.CopyN(io.Discard, conn, lingerBytes) // however this ends, the client has had its chance
	}
}
