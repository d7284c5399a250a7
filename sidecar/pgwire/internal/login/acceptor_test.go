package login

import (
	"bytes"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/xdg-go/scram"

	"ringside/internal/rig"
)

func TestPgxLogsIn(t *testing.T) {
	cert, ca := certificate(t)
	plain := NewAcceptor(Config{Passwords: passwords})
	offering := NewAcceptor(Config{Passwords: passwords, Certificate: cert})
	requiring := NewAcceptor(Config{Passwords: passwords, Certificate: cert, RequireTLS: true})
	verified := "sslmode=verify-full sslrootcert=" + ca
	for name, test := range map[string]struct {
		acceptor *Acceptor
		settings string
		tls      bool
		code     string
	}{
		"plain text":               {plain, "", false, ""},
		"TLS is only offered":      {offering, "", false, ""},
		"TLS is required":          {requiring, "", false, "28000"},
		"TLS with channel binding": {requiring, verified + " channel_binding=require", true, ""},
		"TLS without it":           {requiring, verified + " channel_binding=disable", true, ""},
		"direct TLS":               {requiring, verified + " sslnegotiation=direct channel_binding=require", true, ""},
		"protocol 3.2":             {plain, "max_protocol_version=3.2", false, ""},
		"wrong password":           {plain, "password=open", false, "28P01"},
		"wrong password by TLS":    {requiring, verified + " password=open", true, "28P01"},
		"unknown user":             {plain, "user=bob", false, "28P01"},
		"replication":              {plain, "replication=database", false, "0A000"},
		"a setting of ringside":    {plain, "options='-c ringside.mover=on'", false, "42501"},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := logIn(t, test.acceptor, test.settings)
			if sqlState(err) != test.code || (got.err == nil) != (test.code == "") {
				t.Fatalf("the client got %v and the server %v, want SQLSTATE %q", err, got.err, test.code)
			}
			if err == nil && (got.User != "app" || got.Database != "shop" || got.TLS != test.tls) {
				t.Errorf("got %+v", got.Request)
			}
		})
	}
}

func TestPasswordsAreNormalized(t *testing.T) {
	for configured, sent := range map[string]string{
		"I\u00adX":    "IX",          // a soft hyphen is dropped
		"\u2168":      "IX",          // compatibility forms are folded
		"a\u00a0b":    "a b",         // so are spaces
		"e\u0301":     "\u00e9",      // and accents are composed
		"\u00aa\x07":  "\u00aa\x07",  // with a control character, nothing is
		"\u00ad":      "\u00ad",      // nor if nothing would be left
		"caf\xe9\xaa": "caf\xe9\xaa", // nor if it is not UTF-8
	} {
		got := derive("app", configured)
		client, err := scram.SHA256.NewClientUnprepped("", sent, "")
		rig.Must(t, err)
		want, err := client.GetStoredCredentialsWithError(got.KeyFactors)
		rig.Must(t, err)
		if !bytes.Equal(got.StoredKey, want.StoredKey) {
			t.Errorf("%q is not taken as %q", configured, sent)
		}
	}
}

// The salt and the count are all that the exchange shows of a verifier.
func TestAnUnknownUserLooksLikeAKnownOne(t *testing.T) {
	without, with := newVerifiers(passwords), newVerifiers(map[string]string{"bob": "x"})
	if unknown, known := without.of("bob"), with.of("bob"); unknown.KeyFactors != known.KeyFactors {
		t.Errorf("unknown: %+v, known: %+v", unknown.KeyFactors, known.KeyFactors)
	}
	if without.of("bob").Salt == without.of("eve").Salt {
		t.Error("two unknown users have the same salt")
	}
	a := NewAcceptor(Config{Passwords: passwords})
	_, wrong := logIn(t, a, "password=open")
	_, unknown := logIn(t, a, "user=bob")
	for user, err := range map[string]error{"app": wrong, "bob": unknown} {
		want := `FATAL: password authentication failed for user "` + user + `" (SQLSTATE 28P01)`
		if !strings.HasSuffix(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

// Each input is sent at once, in plain text. The client must get one answer, and then the end of the connection.
func TestBadInputIsAnswered(t *testing.T) {
	cert, _ := certificate(t)
	a := NewAcceptor(Config{Passwords: passwords, Certificate: cert})
	app := startup("app")
	for name, test := range map[string]struct{ input, want string }{
		"Redis":                   {"*1\r\n$4\r\nPING\r\n", "-ERR this is ringside's SQL port"},
		"inline Redis":            {"PING\r\n", "-ERR this is ringside's SQL port"},
		"HTTP":                    {"GET /metrics HTTP/1.1\r\nHost: a\r\n\r\n", "HTTP/1.1 400 Bad Request"},
		"short packet":            {"\x00\x00\x00\x04", "has 4 bytes; allowed are 8 to 10000"},
		"long packet":             {"\x00\x00\x27\x11", "has 10001 bytes"},
		"data ahead of TLS":       {askSSL + app, "unencrypted data after the request"},
		"data ahead of GSS":       {askGSS + app, "unencrypted data after the request"},
		"query for a password":    {app + bytesOf(&pgproto3.Query{String: "select 1"}), "expected SASL response"},
		"long response":           {app + "p\x7f\xff\xff\xff", "allowed are 4 to 10000"},
		"password in plain text":  {app + bytesOf(&pgproto3.PasswordMessage{Password: "sesame"}), "invalid SASL"},
		"PLUS without TLS":        {app + initialResponse(mechanismPlus, "p=tls-server-end-point,,n=,r=x"), "invalid SASL"},
		"binding without PLUS":    {app + initialResponse(mechanismPlain, "p=tls-server-end-point,,n=,r=x"), "malformed"},
		"authorization identity":  {app + initialResponse(mechanismPlain, "n,a=root,n=,r=x"), "malformed"},
		"first message is no use": {app + initialResponse(mechanismPlain, "n"), "malformed"},
		"another nonce": {
			app + initialResponse(mechanismPlain, "n,,n=,r=x") + bytesOf(&pgproto3.SASLResponse{Data: []byte("c=biws,r=x,p=")}),
			"malformed",
		},
	} {
		t.Run(name, func(t *testing.T) {
			conn, ended := dial(t, a, admitAll)
			send(t, conn, test.input)
			got, err := io.ReadAll(conn)
			if !strings.Contains(string(got), test.want) || err != nil {
				t.Errorf("got %q and %v, want %q", got, err, test.want)
			}
			rig.Must(t, conn.Close())
			if r := <-ended; r.err == nil {
				t.Errorf("accepted: %+v", r.Request)
			}
		})
	}
}

// request sends a request for encryption and checks its answer.
func request(t *testing.T, conn net.Conn, packet string, want byte) {
	t.Helper()
	send(t, conn, packet)
	var answer [1]byte
	if _, err := io.ReadFull(conn, answer[:]); answer[0] != want {
		t.Fatalf("got %q and %v, want %q", answer, err, want)
	}
}

func wantAnswer(t *testing.T, conn net.Conn, want string) {
	t.Helper()
	if got, err := io.ReadAll(conn); !strings.Contains(string(got), want) {
		t.Errorf("got %q and %v, want %q", got, err, want)
	}
}

func secure(conn net.Conn, protocols ...string) net.Conn {
	return tls.Client(conn, &tls.Config{InsecureSkipVerify: true, NextProtos: protocols})
}

func TestEncryptionIsAskedForOnce(t *testing.T) {
	cert, _ := certificate(t)
	conn, _ := dial(t, NewAcceptor(Config{}), admitAll)
	request(t, conn, askGSS, 'N')
	request(t, conn, askSSL, 'N')
	send(t, conn, askGSS)
	wantAnswer(t, conn, "requested twice")

	conn, _ = dial(t, NewAcceptor(Config{Certificate: cert}), admitAll)
	request(t, conn, askGSS, 'N')
	request(t, conn, askSSL, 'S')
	conn = secure(conn)
	send(t, conn, askSSL)
	wantAnswer(t, conn, "requested twice")
}

func TestDirectTLSNeedsALPN(t *testing.T) {
	cert, _ := certificate(t)
	conn, _ := dial(t, NewAcceptor(Config{Certificate: cert}), admitAll)
	wantAnswer(t, secure(conn), "by ALPN")
}

// A client that could bind the channel, and saw no offer of it, says "y". The offer was then removed on the way.
func TestARemovedOfferOfChannelBindingIsNoticed(t *testing.T) {
	cert, _ := certificate(t)
	conn, _ := dial(t, NewAcceptor(Config{Passwords: passwords, Certificate: cert}), admitAll)
	conn = secure(conn, alpn)
	send(t, conn, startup("app")+initialResponse(mechanismPlain, "y,,n=,r=x"))
	wantAnswer(t, conn, "channel binding check failed")
}

func TestAnotherCertificateFailsChannelBinding(t *testing.T) {
	cert, _ := certificate(t)
	other, _ := certificate(t)
	a := NewAcceptor(Config{Passwords: passwords, Certificate: cert})
	a.binding = endPointBinding(other)
	if _, err := logIn(t, a, "sslmode=require channel_binding=require"); sqlState(err) != "28000" {
		t.Errorf("got %v", err)
	}
}

func TestOnlyCancelRequestsNeedNoAdmission(t *testing.T) {
	cert, _ := certificate(t)
	a := NewAcceptor(Config{Passwords: passwords, Certificate: cert, RequireTLS: true})
	full := func() *Error { return &Error{Code: "53300", Message: "no room"} }
	for _, encrypted := range []bool{false, true} {
		conn, ended := dial(t, a, full)
		if encrypted {
			conn = secure(conn, alpn)
		}
		send(t, conn, askCancel)
		if r := <-ended; r.err != nil || *r.Cancel != (CancelKey{PID: 7, Secret: 258}) || r.TLS != encrypted {
			t.Errorf("got %+v and %v", r.Request, r.err)
		}
	}
	conn, _ := dial(t, a, full)
	conn = secure(conn, alpn)
	send(t, conn, startup("app"))
	wantAnswer(t, conn, "no room")
}

// A client may send its first query right behind its proof.
func TestNothingIsReadAhead(t *testing.T) {
	conn, ended := dial(t, NewAcceptor(Config{Passwords: passwords}), admitAll)
	client, err := scram.SHA256.NewClient("", "sesame", "")
	rig.Must(t, err)
	exchange, frontend := client.NewConversation(), pgproto3.NewFrontend(conn, conn)
	first, err := exchange.Step("")
	rig.Must(t, err)
	send(t, conn, startup("app")+initialResponse(mechanismPlain, first))
	_, err = frontend.Receive()
	rig.Must(t, err)
	challenge, err := frontend.Receive()
	rig.Must(t, err)
	final, err := exchange.Step(string(challenge.(*pgproto3.AuthenticationSASLContinue).Data))
	rig.Must(t, err)
	query := bytesOf(&pgproto3.Query{String: "select 1"})
	send(t, conn, bytesOf(&pgproto3.SASLResponse{Data: []byte(final)})+query)
	rig.Must(t, conn.(*net.TCPConn).CloseWrite())
	r := <-ended
	rig.Must(t, r.err)
	if rest, err := io.ReadAll(r.Conn); string(rest) != query {
		t.Errorf("left are %q: %v", rest, err)
	}
}

// script is a connection that delivers a text in pieces of a given size.
type script struct {
	net.Conn
	input  *bytes.Reader
	piece  int
	closed bool
}

func (s *script) Read(p []byte) (int, error)  { return s.input.Read(p[:min(len(p), s.piece)]) }
func (s *script) Write(p []byte) (int, error) { return len(p), nil }
func (s *script) Close() error                { s.closed = true; return nil }
func (s *script) SetDeadline(time.Time) error { return nil }

func (s *script) SetWriteDeadline(time.Time) error { return nil }

// No input that is fixed beforehand can answer the server's nonce, so all but a cancel request must be refused.
func FuzzAccept(f *testing.F) {
	cert, _ := certificate(f)
	a := NewAcceptor(Config{Passwords: passwords, Certificate: cert})
	proof := bytesOf(&pgproto3.SASLResponse{Data: []byte("c=biws,r=x,p=AAAA")})
	options := bytesOf(&pgproto3.StartupMessage{ProtocolVersion: protocol30 + 2, Parameters: map[string]string{
		"user": "app", "options": `-c a=b\ c --d-e=f`, "_pq_.x": "y",
	}})
	for _, seed := range []string{
		askCancel, askSSL + "\x16\x03\x01\x00\x04\x01\x00\x00\x00", askGSS + askCancel, options, "\x16\x03\x01\x00\x01\x01",
		startup("app") + initialResponse(mechanismPlain, "n,,n=,r=x") + proof,
	} {
		f.Add([]byte(seed), uint8(7))
	}
	f.Fuzz(func(t *testing.T, input []byte, piece uint8) {
		conn := &script{input: bytes.NewReader(input), piece: int(piece) + 1}
		r, err := a.Accept(conn, admitAll)
		if err == nil && r.Cancel == nil || conn.closed != (err != nil) {
			t.Fatalf("got %+v and %v; closed: %v", r, err, conn.closed)
		}
		if e, ok := errors.AsType[*Error](err); ok && strings.ContainsRune(e.Message+e.Hint, 0) {
			t.Fatalf("a NUL would end a field of the error early: %q", e.Message)
		}
	})
}
