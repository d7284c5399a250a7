package rig

import (
	"bytes"
	"encoding/binary"
	"io"
	"net/url"
	"testing"
)

// askForPassword is the message AuthenticationCleartextPassword.
var askForPassword = []byte{'R', 0, 0, 0, 8, 0, 0, 0, 3}

// CountApart is CountStatements with two counters at one address, since sidecars share the answers of their polls only
// if their DSNs lead the same way. It asks each client for a password, and counts the sessions that give this one apart
// from the others. Each DSN has such a password. The server must ask for none.
func CountApart(t testing.TB, dsn, password string) (apart, others *StatementCounter) {
	t.Helper()
	apart, others = &StatementCounter{}, &StatementCounter{}
	_, relayed := RelayDSN(t, dsn, func() (toServer, toClient Copier) {
		s := &sortedSession{password: password, apart: apart, others: others}
		s.started, s.sorted = make(chan struct{}), make(chan struct{})
		return s.toServer, s.toClient
	})
	u, err := url.Parse(relayed)
	Must(t, err)
	u.User = url.UserPassword(u.User.Username(), password)
	apart.DSN = u.String()
	u.User = url.UserPassword(u.User.Username(), "not-"+password)
	others.DSN = u.String()
	return apart, others
}

// A sortedSession is one connection through CountApart.
type sortedSession struct {
	password      string
	apart, others *StatementCounter

	started chan struct{} // closed when the client's first message has been read
	sorted  chan struct{} // closed when counter is set
	counter *StatementCounter
}

func (s *sortedSession) toServer(server io.Writer, client io.Reader) error {
	var first, answer bytes.Buffer
	err := skipMessage(io.TeeReader(client, &first))
	close(s.started)
	if err == nil && !isCancelRequest(first.Bytes()) {
		_, _ = io.CopyN(io.Discard, client, 1) // the type; after a failure the next read fails too
		err = skipMessage(io.TeeReader(client, &answer))
	}
	s.counter = s.others
	if answer.Len() > 4 && answer.String()[4:] == s.password+"\x00" {
		s.counter = s.apart
	}
	close(s.sorted)
	if err != nil {
		return err
	}
	return s.counter.toServer(server, io.MultiReader(&first, client))
}

func (s *sortedSession) toClient(client io.Writer, server io.Reader) error {
	<-s.started
	if _, err := client.Write(askForPassword); err != nil {
		return err
	}
	<-s.sorted
	return s.counter.toClient(client, server)
}

func isCancelRequest(message []byte) bool {
	const code = 80877102
	return len(message) >= 8 && binary.BigEndian.Uint32(message[4:]) == code
}
