package evloop

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"testing"
)

// wrapped hides a socket's descriptor, as TLS does.
type wrapped struct{ net.Conn }

// attachable runs a test for each kind of connection, with the end that NetConn gave and its peer.
func attachable(t *testing.T, test func(t *testing.T, l *Loop, near, peer net.Conn)) {
	for _, kind := range []string{"tcp", "unix", "stream"} {
		t.Run(kind, func(t *testing.T) {
			at := ListenConfig{Network: "tcp", Addr: "127.0.0.1:0"}
			if kind == "unix" {
				at = ListenConfig{Network: "unix", Addr: socketDir(t) + "/s"}
			}
			l := startLoop(t, Config{})
			accepted := make(chan *Accepted, 1)
			var listener *Listener
			var err error
			on(t, l, func() { listener, err = l.Listen(at, func(a *Accepted) { accepted <- a }) })
			if err != nil {
				t.Fatal(err)
			}
			peer := dialNet(t, at.Network, listener.Addr().String())
			a := await(t, "the connection", accepted)
			near, err := a.NetConn()
			if err != nil {
				t.Fatal(err)
			}
			if _, err := a.NetConn(); !errors.Is(err, ErrTaken) {
				t.Errorf("taken twice: %v", err)
			}
			if kind == "stream" {
				near = wrapped{near}
			}
			test(t, l, near, peer)
		})
	}
}

// What the peer sent before Attach is presented, and what was written before OnOpen is sent first.
func TestAttachLosesNothing(t *testing.T) {
	attachable(t, func(t *testing.T, l *Loop, near, peer net.Conn) {
		sent := bytes.Repeat([]byte("0123456789abcdef"), 16<<10)
		if _, err := peer.Write(sent[:100]); err != nil {
			t.Fatal(err)
		}
		on(t, l, func() {
			c := l.Attach(near, echo())
			c.Write([]byte("hello"))
			if got, want := c.RemoteAddr().Network(), peer.LocalAddr().Network(); got != want {
				t.Errorf("the peer's network is %s, want %s", got, want)
			}
		})
		if _, err := peer.Write(sent[100:]); err != nil {
			t.Fatal(err)
		}
		want := append([]byte("hello"), sent...)
		got := make([]byte, len(want))
		if _, err := io.ReadFull(peer, got); err != nil || !bytes.Equal(got, want) {
			t.Errorf("the echo differs from what was sent: %v", err)
		}
	})
}

func TestAttachAndCloseAtOnce(t *testing.T) {
	for want, end := range map[string]func(*Conn){
		"":    func(c *Conn) { c.Close(nil) },
		"bye": func(c *Conn) { c.Write([]byte("bye")); c.CloseAfterFlush(patience) },
	} {
		attachable(t, func(t *testing.T, l *Loop, near, peer net.Conn) {
			closed := make(chan error, 1)
			on(t, l, func() { end(l.Attach(near, &hooks{close: func(_ *Conn, err error) { closed <- err }})) })
			if got, err := io.ReadAll(peer); string(got) != want || err != nil {
				t.Errorf("the peer got %q and %v, want %q", got, err, want)
			}
			_ = peer.Close()
			if err := await(t, "OnClose", closed); err != nil {
				t.Errorf("OnClose got %v", err)
			}
		})
	}
}

// A Handler may attach a connection while it is told of the loop's end.
func TestAttachToALoopThatStops(t *testing.T) {
	attachable(t, func(t *testing.T, l *Loop, near, peer net.Conn) {
		closed := make(chan error, 1)
		late := &hooks{close: func(_ *Conn, err error) { closed <- err }}
		other, _ := net.Pipe()
		on(t, l, func() { l.Attach(other, &hooks{close: func(*Conn, error) { l.Attach(near, late) }}) })
		l.Stop()
		if err := await(t, "OnClose", closed); !errors.Is(err, ErrLoopStopped) {
			t.Errorf("OnClose got %v", err)
		}
		if _, err := io.ReadAll(peer); err != nil {
			t.Errorf("the peer saw no end: %v", err)
		}
	})
}

func TestListenLeavesTheLockFileOfPostgreSQL(t *testing.T) {
	path := socketDir(t) + "/.s.PGSQL.5432"
	if err := os.WriteFile(path+".lock", []byte("4711\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	l := startLoop(t, Config{})
	on(t, l, func() {
		_, err := l.Listen(ListenConfig{Network: "unix", Addr: path}, (*Accepted).Close)
		if err == nil || !strings.Contains(err.Error(), "another program's") {
			t.Errorf("got %v", err)
		}
	})
	if kept, err := os.ReadFile(path + ".lock"); string(kept) != "4711\n" {
		t.Errorf("the file holds %q: %v", kept, err)
	}
}
