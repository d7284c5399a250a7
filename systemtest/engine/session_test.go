package engine

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"strings"
	"syscall"

	"github.com/jackc/pgx/v5/pgproto3"
)

// The types of the protocol's messages, by what they mean for a round trip.
const (
	answered       = "PBDECSQ"  // requests that have an answer: Parse, Bind, Describe, Execute, Close, Sync, Query
	flushing       = "SQHcf"    // requests after which the server sends its answers: also Flush, CopyDone, CopyFail
	endsWithReady  = "SQ"       // requests whose answer ends with ReadyForQuery
	endsOtherReply = "123TnCIs" // replies that end the answer to any other request
)

// A frame is a message with its type and length.
type frame []byte

func (f frame) is(types string) bool { return strings.IndexByte(types, f[0]) >= 0 }
func (f frame) body() []byte         { return f[5:] }

// A framer cuts a stream into messages. It holds the beginning of an incomplete one.
type framer []byte

func (f *framer) feed(chunk []byte, each func(frame) error) error {
	for *f = append(*f, chunk...); len(*f) >= 5; {
		size := 1 + int(binary.BigEndian.Uint32((*f)[1:]))
		if size > len(*f) {
			break
		}
		if err := each(frame((*f)[:size])); err != nil {
			return err
		}
		*f = (*f)[size:]
	}
	return nil
}

// A request is a message from the sidecar to a shard.
type request struct {
	frame
	statement *pgproto3.Parse // that it parses, describes or binds
	flushed   bool            // the server sends the answer without further requests
	heartbeat bool            // a Sync with nothing to end
}

// A session follows the protocol on one connection of the role app. The recorder's mutex guards it.
type session struct {
	shard           string
	socket          syscall.RawConn // to the sidecar
	sidecar, server io.Writer
	buffer          [32 << 10]byte
	serving         bool // it has had the recorded client's settings, so it is no check of the login

	requests, replies framer
	statements        map[string]*pgproto3.Parse
	sent              []*request // since the last round trip
	owed              []*request // that the server has yet to answer
	held              []byte     // replies that the sidecar has not been given
	unsynced          bool
	skipping          bool // a request has failed, so the server ignores all others until Sync
	copying           bool // the server waits for CopyData
}

// drain passes on all that the sidecar has written to the socket. It does not wait for more.
func (s *session) drain(socket uintptr) error {
	for {
		n, err := syscall.Read(int(socket), s.buffer[:])
		switch {
		case errors.Is(err, syscall.EAGAIN):
			return nil
		case err != nil:
			return err
		case n == 0:
			return io.EOF
		}
		if err := s.requests.feed(s.buffer[:n], s.noteRequest); err != nil {
			return err
		}
		if _, err := s.server.Write(s.buffer[:n]); err != nil {
			return err
		}
	}
}

func (s *session) noteRequest(f frame) (err error) {
	r := &request{frame: f}
	switch f[0] {
	case 'P':
		r.statement = &pgproto3.Parse{}
		err = r.statement.Decode(f.body())
		s.statements[r.statement.Name] = r.statement
	case 'B':
		r.statement = s.statements[string(bytes.SplitN(f.body(), []byte{0}, 3)[1])]
	case 'D':
		r.statement = s.statements[cString(f.body()[1:])]
	case 'S':
		r.heartbeat, s.skipping = !s.unsynced && !s.skipping, false
	case 'c', 'f':
		s.copying = false
	}
	s.sent = append(s.sent, r)
	if f.is(answered) && !s.skipping {
		s.owed, s.unsynced = append(s.owed, r), !f.is(endsWithReady)
	}
	if f.is(flushing) {
		for _, owed := range s.owed {
			owed.flushed = true
		}
	}
	return err
}

func (s *session) noteReply(f frame) error {
	s.held = append(s.held, f...)
	switch {
	case f.is("S"): // ParameterStatus
		s.serving = s.serving || string(f.body()) == "application_name\x00"+recordedClient+"\x00"
	case len(s.owed) == 0: // the login
	case f.is("t"):
		var described pgproto3.ParameterDescription
		err := described.Decode(f.body())
		s.owed[0].statement.ParameterOIDs = described.ParameterOIDs
		return err
	case f.is("G"): // CopyInResponse
		s.copying = true
	case s.owed[0].is(endsWithReady):
		if f.is("Z") {
			s.owed, s.copying = s.owed[1:], false
		}
	case f.is("E"): // ErrorResponse
		for len(s.owed) > 0 && !s.owed[0].is("S") {
			s.owed = s.owed[1:]
		}
		s.skipping = len(s.owed) == 0
	case f.is(endsOtherReply):
		s.owed = s.owed[1:]
	}
	return nil
}

// awaitsAnswer reports whether the sidecar has asked for an answer since the last round trip.
func (s *session) awaitsAnswer() bool {
	return slices.ContainsFunc(s.sent, func(r *request) bool { return r.is(flushing) })
}

// working reports whether the server will send more without further requests.
func (s *session) working() bool { return len(s.owed) > 0 && s.owed[0].flushed && !s.copying }

// takeFlushed returns the requests up to the last one that asks for an answer. The rest go to the next round.
func (s *session) takeFlushed() (taken []*request) {
	for s.awaitsAnswer() {
		taken, s.sent = append(taken, s.sent[0]), s.sent[1:]
	}
	return taken
}

// release gives the sidecar the held replies in one piece.
func (s *session) release() (err error) {
	if len(s.held) > 0 {
		_, err = s.sidecar.Write(s.held)
		s.held = nil
	}
	return err
}

func cString(b []byte) string { return string(b[:bytes.IndexByte(b, 0)]) }
