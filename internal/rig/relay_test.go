package rig

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"
)

// ping sends a command, if there is one, and returns what arrives within the limit.
func ping(t *testing.T, conn net.Conn, command string, limit time.Duration) string {
	t.Helper()
	Must(t, conn.SetDeadline(time.Now().Add(Limit)))
	_, _ = io.WriteString(conn, command) // the read reports a connection that has ended
	Must(t, conn.SetDeadline(time.Now().Add(limit)))
	buf := make([]byte, len("+PONG\r\n"))
	switch _, err := io.ReadFull(conn, buf); {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return "silence"
	case err != nil:
		return "end"
	}
	return string(bytes.TrimSpace(buf))
}

func TestRelay(t *testing.T) {
	r := NewRelay(t, Redis(t).Addr(), nil)
	dial := func() net.Conn {
		conn, err := net.Dial("tcp", r.Addr())
		Must(t, err)
		t.Cleanup(func() { _ = conn.Close() })
		return conn
	}
	want := func(what, got, want string) {
		t.Helper()
		if got != want {
			t.Fatalf("%s: got %s, want %s", what, got, want)
		}
	}
	const command = "PING\r\n"
	conn := dial()
	want("open", ping(t, conn, command, Limit), "+PONG")
	for _, direction := range []Direction{ToServer, ToClient} {
		r.Hold(direction)
		want("held", ping(t, conn, command, 50*time.Millisecond), "silence")
		r.Heal()
		want("healed", ping(t, conn, "", Limit), "+PONG")
	}
	r.MoveTo(Redis(t, "--requirepass", "x").Addr())
	want("old connection after a move", ping(t, conn, command, Limit), "+PONG")
	want("new connection after a move", ping(t, dial(), command, Limit), "-NOAUTH")
	r.Refuse()
	want("old connection, refused", ping(t, conn, command, Limit), "end")
	want("new connection, refused", ping(t, dial(), command, Limit), "end")
}
