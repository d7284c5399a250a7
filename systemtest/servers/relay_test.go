package servers

import (
	"io"
	"net"
	"regexp"
	"strings"
	"sync"
	"time"

	"ringside/resp"
)

// A relay stands for a host name that can be pointed to another server. A connection stays with the server that it has
// reached, as it does when DNS changes.
type relay struct {
	addr string
	relayOptions
	listener net.Listener
	running  sync.WaitGroup

	mu      sync.Mutex // guards the following
	target  string
	cuts    chan struct{}  // closed to end the present connections
	serving sync.WaitGroup // of the present connections
}

type relayOptions struct {
	// firstReplyDelay holds back the first reply of each connection.
	firstReplyDelay time.Duration
	// editInfo changes the answer to INFO server, so that the installed Redis passes for another product or version.
	editInfo func(info string) string
}

// replaceField returns an editInfo that replaces the fields whose names match a pattern by one line.
func replaceField(names, line string) func(string) string {
	field := regexp.MustCompile(`(?m)^(` + names + `):[^\r]*`)
	return func(info string) string { return field.ReplaceAllString(info, line) }
}

func (r *fixture) newRelay(target *server, o relayOptions) *relay {
	r.Helper()
	listener, err := net.Listen("tcp", loopback(r.freePort()))
	r.must(err)
	l := &relay{addr: listener.Addr().String(), relayOptions: o, listener: listener}
	l.target, l.cuts = target.addr, make(chan struct{})
	accepting := make(chan struct{})
	go func() {
		defer close(accepting)
		l.accept()
	}()
	r.Cleanup(func() {
		_ = listener.Close() // ends accept
		<-accepting
		l.cut()
		l.running.Wait()
	})
	return l
}

// moveTo leads new connections to another server.
func (l *relay) moveTo(s *server) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.target = s.addr
}

// cut ends the present connections. It waits for that, or the test's next command could still reach the former server.
func (l *relay) cut() {
	l.mu.Lock()
	defer l.mu.Unlock()
	close(l.cuts)
	l.serving.Wait()
	l.cuts = make(chan struct{})
}

func (l *relay) accept() {
	for {
		front, err := l.listener.Accept()
		if err != nil {
			return
		}
		l.mu.Lock()
		target, cut := l.target, l.cuts
		l.serving.Go(func() { l.serve(front, target, cut) })
		l.mu.Unlock()
	}
}

// serve relays until either side ends. The peers see any error as the end of their connection.
func (l *relay) serve(front net.Conn, target string, cut <-chan struct{}) {
	defer front.Close()
	back, err := net.Dial("tcp", target)
	if err != nil {
		return
	}
	defer back.Close()
	ended := make(chan error, 2)
	l.running.Go(func() {
		_, err := io.Copy(back, front)
		ended <- err
	})
	l.running.Go(func() {
		time.Sleep(l.firstReplyDelay)
		ended <- l.copyReplies(front, back)
	})
	select {
	case <-ended:
	case <-cut:
	}
}

func (l *relay) copyReplies(to io.Writer, from io.Reader) error {
	if l.editInfo == nil {
		_, err := io.Copy(to, from)
		return err
	}
	var unread []byte
	buf := make([]byte, 32<<10)
	for {
		n, err := from.Read(buf)
		if err != nil {
			return err
		}
		var out []byte
		if out, unread, err = l.edit(append(unread, buf[:n]...)); err != nil {
			return err
		}
		if _, err := to.Write(out); err != nil {
			return err
		}
	}
}

// edit passes on the whole replies at the beginning of in.
func (l *relay) edit(in []byte) (out, rest []byte, err error) {
	for {
		reply, n, err := resp.Decode(in)
		switch {
		case n == 0 || err != nil:
			return out, in, err
		case strings.HasPrefix(reply.Text, "# Server"):
			out = resp.AppendBulk(out, l.editInfo(reply.Text))
		default:
			out = append(out, in[:n]...)
		}
		in = in[n:]
	}
}
