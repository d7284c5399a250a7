package engine

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/rig"
)

// recordedClient is the application_name of the client whose statements are recorded.
const recordedClient = "golden"

// A round is what the sidecar sends before it needs an answer from any shard, by shard.
type round map[string][]*request

// A recorder counts round trips by running the sidecar and its shards in lockstep. It holds back all replies until the
// sidecar has sent what it can send without them. So neither speed nor the boundaries of TCP segments matter.
type recorder struct {
	changed chan struct{}

	mu        sync.Mutex // guards the following, and the sessions
	sessions  []*session // ordered by shard
	recording bool
}

func newRecorder() *recorder { return &recorder{changed: make(chan struct{}, 1)} }

// record returns the round trips that the sidecar makes during act. ping must pass through the SQL port's event loop
// without reaching a shard.
func (r *recorder) record(act, ping func() error) (rounds []round, err error) {
	r.change(func() {
		r.recording = true
		for _, s := range r.sessions {
			s.sent = nil
		}
	})
	defer r.change(func() {
		r.recording = false
		err = cmp.Or(err, r.each((*session).release))
	})
	var done bool
	var actErr error
	go func() {
		err := act()
		r.change(func() { done, actErr = true, err })
	}()
	for last := false; !last; {
		if err := r.await(func() bool { last = done; return done || r.some((*session).awaitsAnswer) }); err != nil {
			return nil, err
		}
		// The loop writes at the end of each turn. The first ping may share a turn with the input that came before it;
		// the second one is answered after that turn has ended.
		if err := cmp.Or(ping(), ping()); err != nil {
			return nil, err
		}
		next, err := r.completeRound(last)
		if err != nil {
			return nil, err
		}
		rounds = append(rounds, next)
	}
	return rounds, actErr
}

// completeRound takes the requests from the sockets, waits for all their replies, and releases them. The last round of
// a statement is empty unless the sidecar has sent something whose answer the client has not waited for.
func (r *recorder) completeRound(last bool) (sent round, err error) {
	sent = round{}
	r.change(func() {
		err = r.each(func(s *session) error {
			var drainErr error
			err := s.socket.Control(func(socket uintptr) { drainErr = s.drain(socket) })
			if sent[s.shard] = append(sent[s.shard], s.takeFlushed()...); last {
				sent[s.shard] = append(sent[s.shard], s.sent...)
			}
			return cmp.Or(err, drainErr)
		})
	})
	if err = cmp.Or(err, r.await(func() bool { return !r.some((*session).working) })); err == nil {
		r.change(func() { err = r.each((*session).release) })
	}
	return sent, err
}

// some and each look at the sessions that serve the recorded client.
func (r *recorder) some(holds func(*session) bool) bool {
	return slices.ContainsFunc(r.sessions, func(s *session) bool { return s.serving && holds(s) })
}

func (r *recorder) each(do func(*session) error) (err error) {
	for _, s := range r.sessions {
		if s.serving {
			err = errors.Join(err, do(s))
		}
	}
	return err
}

func (r *recorder) change(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
	select {
	case r.changed <- struct{}{}:
	default:
	}
}

// await calls holds under the mutex after each change. Polling would add a pause to each of thousands of round trips.
func (r *recorder) await(holds func() bool) error {
	for limit := time.After(rig.Limit); ; {
		r.mu.Lock()
		ok := holds()
		r.mu.Unlock()
		if ok {
			return nil
		}
		select {
		case <-r.changed:
		case <-limit:
			return errors.New("neither the sidecar nor a shard has sent the next message")
		}
	}
}

// tap follows the connections of the role app to a shard, and passes the sidecar's own on unread.
func (r *recorder) tap(shard string) rig.Tap {
	return func() (toServer, toClient rig.Copier) {
		sidecar, opened := make(chan io.Writer, 1), make(chan *session, 1)
		toServer = func(server io.Writer, src io.Reader) error {
			s, err := openSession(shard, <-sidecar, server, src)
			if opened <- s; s != nil {
				return r.copyRequests(s)
			}
			if err == nil {
				_, err = io.Copy(server, src)
			}
			return err
		}
		toClient = func(dst io.Writer, src io.Reader) error {
			sidecar <- dst
			if s := <-opened; s != nil {
				return r.copyReplies(s, src)
			}
			_, err := io.Copy(dst, src)
			return err
		}
		return toServer, toClient
	}
}

// openSession passes the first message on. It returns nil unless that is a login of app.
func openSession(shard string, sidecar, server io.Writer, src io.Reader) (*session, error) {
	src = io.TeeReader(src, server)
	var size uint32
	if err := binary.Read(src, binary.BigEndian, &size); err != nil {
		return nil, err
	}
	startup, err := io.ReadAll(io.LimitReader(src, int64(size)-4))
	if err != nil || !bytes.Contains(startup, []byte("user\x00app\x00")) {
		return nil, err
	}
	socket, err := sidecar.(syscall.Conn).SyscallConn()
	if err != nil {
		return nil, err
	}
	return &session{
		shard: shard, socket: socket, sidecar: sidecar, server: server, statements: map[string]*pgproto3.Parse{},
	}, nil
}

// copyRequests reads the socket only under the mutex. After an ordinary Read, completeRound could find the socket empty
// while this goroutine has requests that it has not noted yet.
func (r *recorder) copyRequests(s *session) error {
	r.change(func() {
		r.sessions = append(r.sessions, s)
		slices.SortStableFunc(r.sessions, func(a, b *session) int { return cmp.Compare(a.shard, b.shard) })
	})
	defer r.change(func() { r.sessions = slices.DeleteFunc(r.sessions, func(o *session) bool { return o == s }) })
	var drainErr error
	err := s.socket.Read(func(socket uintptr) bool {
		r.change(func() { drainErr = s.drain(socket) })
		return drainErr != nil
	})
	if errors.Is(drainErr, io.EOF) {
		return nil
	}
	return cmp.Or(err, drainErr)
}

func (r *recorder) copyReplies(s *session, src io.Reader) error {
	return rig.Observe(func(chunk []byte) (err error) {
		r.change(func() {
			if err = s.replies.feed(chunk, s.noteReply); err == nil && !(r.recording && s.serving) {
				err = s.release()
			}
		})
		return err
	})(io.Discard, src)
}
