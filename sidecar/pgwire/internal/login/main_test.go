package login

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"go.uber.org/goleak"

	"ringside/internal/local/realredis"
	"ringside/internal/rig"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// patience bounds every wait; what the tests wait for takes milliseconds.
const patience = 30 * time.Second

var passwords = map[string]string{"app": "sesame"}

func admitAll() *Error { return nil }

// certificate returns one for 127.0.0.1, and the file of its authority.
func certificate(t testing.TB) (_ *tls.Certificate, ca string) {
	t.Helper()
	authority, err := realredis.NewAuthority(t.TempDir(), "ca")
	rig.Must(t, err)
	files, err := authority.Issue("server", "127.0.0.1")
	rig.Must(t, err)
	pair, err := tls.LoadX509KeyPair(files.Cert, files.Key)
	rig.Must(t, err)
	return &pair, authority.CA
}

// result is what Accept returned.
type result struct {
	*Request
	err error
}

// serveOne accepts one connection. It tells a client that has logged in that it is ready, and keeps the connection.
func serveOne(t *testing.T, a *Acceptor, admit func() *Error) (addr string, ended <-chan result) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	rig.Must(t, err)
	results, done := make(chan result, 1), make(chan struct{})
	t.Cleanup(func() { _ = listener.Close(); <-done })
	go func() {
		defer close(done)
		conn, err := listener.Accept()
		if err != nil {
			results <- result{err: err}
			return
		}
		defer conn.Close()
		_ = conn.SetDeadline(time.Now().Add(patience))
		r, err := a.Accept(conn, admit)
		if err == nil && r.Cancel == nil {
			_, err = r.Conn.Write(encode(&pgproto3.ReadyForQuery{TxStatus: 'I'}))
		}
		results <- result{r, err}
		<-t.Context().Done()
	}()
	return listener.Addr().String(), results
}

// logIn connects with pgx, and returns what the server made of it and the client's error.
func logIn(t *testing.T, a *Acceptor, settings string) (result, error) {
	t.Helper()
	addr, ended := serveOne(t, a, admitAll)
	host, port, _ := net.SplitHostPort(addr)
	const usual = "host=%s port=%s user=app password=sesame dbname=shop sslmode=disable connect_timeout=30 "
	conn, err := pgconn.Connect(t.Context(), fmt.Sprintf(usual, host, port)+settings)
	if err == nil {
		_ = conn.Close(t.Context())
	}
	return <-ended, err
}

func sqlState(err error) string {
	if e, ok := errors.AsType[*pgconn.PgError](err); ok {
		return e.Code
	}
	if err != nil {
		return "no SQLSTATE: " + err.Error()
	}
	return ""
}

// dial connects to a server of one connection, for a test that writes the messages itself.
func dial(t *testing.T, a *Acceptor, admit func() *Error) (net.Conn, <-chan result) {
	t.Helper()
	addr, ended := serveOne(t, a, admit)
	conn, err := net.Dial("tcp", addr)
	rig.Must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	rig.Must(t, conn.SetDeadline(time.Now().Add(patience)))
	return conn, ended
}

func bytesOf(messages ...pgproto3.FrontendMessage) string {
	var out []byte
	for _, m := range messages {
		out, _ = m.Encode(out)
	}
	return string(out)
}

func send(t *testing.T, conn net.Conn, text string) {
	t.Helper()
	_, err := conn.Write([]byte(text))
	rig.Must(t, err)
}

func startup(user string) string {
	return bytesOf(&pgproto3.StartupMessage{ProtocolVersion: protocol30, Parameters: map[string]string{"user": user}})
}

func initialResponse(mechanism, data string) string {
	return bytesOf(&pgproto3.SASLInitialResponse{AuthMechanism: mechanism, Data: []byte(data)})
}

var (
	askSSL    = bytesOf(&pgproto3.SSLRequest{})
	askGSS    = bytesOf(&pgproto3.GSSEncRequest{})
	askCancel = bytesOf(&pgproto3.CancelRequest{ProcessID: 7, SecretKey: []byte{0, 0, 1, 2}})
)
