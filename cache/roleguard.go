package cache

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/internal/evloop"
)

const (
	// guardRecheck is how long one look at a guard's socket counts. A resync, with its fork, takes longer.
	guardRecheck = time.Millisecond
	// guardRenewal is when a guard is replaced, before a proxy or a firewall drops it as idle.
	guardRenewal = 30 * time.Second
)

// A roleGuard is a connection that is blocked without a time limit. Redis answers it when the server becomes a replica,
// before the resync begins. Readers of entries look at the socket themselves, because the goroutine that waits on it
// may run too late:
//
//  1. The sidecar stands still. The server becomes a replica, answers the guard, and loads older entries.
//  2. The sidecar goes on. An event loop reads an entry and serves it.
//  3. The goroutine wakes and revokes the trust.
type roleGuard struct {
	runID    string
	client   *redis.Client // has logged conn in
	conn     net.Conn
	socket   syscall.RawConn
	silentAt atomic.Int64 // when the socket was last seen empty, as time since trustEpoch
	answered atomic.Bool  // set before the answer is taken from the socket
}

// AwaitRoleChange returns when the server may have become a replica, or ctx ends. From that change until the next call
// has blocked its connection, the server's Trust allows nothing. false: the server does not let it wait.
func (s *Servers) AwaitRoleChange(ctx context.Context, name string) bool {
	return s.awaitRoleChange(ctx, name, guardRenewal)
}

func (s *Servers) awaitRoleChange(ctx context.Context, name string, renewal time.Duration) (mayWait bool) {
	trust, mayWait := s.Trust(name), true
	last := trust.guard.Load()
	defer func() {
		if !mayWait || ctx.Err() != nil { // no call follows, but one for a new address may have begun
			trust.guard.CompareAndSwap(last, nil)
		}
	}()
	g, err := s.openGuard(ctx, name)
	if err != nil {
		return true
	}
	trust.guard.Store(g)
	last = g
	for g.staysSilent(ctx, renewal) {
		// If the renewal fails, or the address leads elsewhere by now, the present guard is the best that there is.
		if spare, err := s.openGuard(ctx, name); err == nil {
			if spare.runID == g.runID && g.isSilent() {
				trust.guard.Store(spare)
				g, spare, last = spare, g, spare
			}
			spare.close()
		}
	}
	defer g.close()
	err = g.answer(s.cfg.ConnectTimeout)
	return !IsMissing(err) && !redis.HasErrorPrefix(err, "WRONGTYPE")
}

// openGuard logs in at a server and blocks the connection.
func (s *Servers) openGuard(ctx context.Context, name string) (*roleGuard, error) {
	cfg, err := s.Config(name)
	if err != nil {
		return nil, err
	}
	o := s.options(cfg)
	conn, err := o.Dialer(ctx, "tcp", o.Addr)
	if err != nil {
		return nil, err
	}
	o.Dialer = func(context.Context, string, string) (net.Conn, error) { return conn, nil }
	g := &roleGuard{client: newClient(o), conn: conn}
	if err := g.block(ctx); err != nil {
		g.close()
		return nil, err
	}
	return g, nil
}

func (g *roleGuard) block(ctx context.Context) (err error) {
	plain := g.conn
	if secured, ok := plain.(*tls.Conn); ok {
		plain = secured.NetConn()
	}
	socket, ok := plain.(syscall.Conn)
	if !ok {
		return fmt.Errorf("a %T has no socket", plain)
	}
	if g.socket, err = socket.SyscallConn(); err != nil {
		return err
	}
	if g.runID, err = askRunID(ctx, g.client); err != nil {
		return err
	}
	if err := g.conn.SetDeadline(time.Time{}); err != nil {
		return err
	}
	// Past go-redis, which would take the answer from the socket before answered is set.
	_, err = fmt.Fprintf(g.conn, "*3\r\n$5\r\nBLPOP\r\n$%d\r\n%s\r\n$1\r\n0\r\n", len(noKey), noKey)
	return err
}

// close closes conn first, since go-redis reads from it when it closes, which would wait behind staysSilent.
func (g *roleGuard) close() {
	_, _ = g.conn.Close(), g.client.Close() // no answer is wanted any more
}

// staysSilent waits for d, and returns false as soon as the server answers, the connection ends or ctx does.
func (g *roleGuard) staysSilent(ctx context.Context, d time.Duration) bool {
	defer context.AfterFunc(ctx, g.close)()
	if err := g.conn.SetReadDeadline(time.Now().Add(d)); err != nil {
		return false
	}
	return errors.Is(g.socket.Read(evloop.HasInput), os.ErrDeadlineExceeded)
}

// answer reads what has ended the silence.
func (g *roleGuard) answer(timeout time.Duration) error {
	g.answered.Store(true)
	if err := g.conn.SetReadDeadline(time.Now().Add(timeout)); err != nil {
		return err
	}
	const longest = 1 << 10
	line, err := bufio.NewReader(io.LimitReader(g.conn, longest)).ReadString('\n')
	if text, refused := strings.CutPrefix(line, "-"); refused {
		return errorReply(strings.TrimSpace(text))
	}
	return err
}

// silentUntil reports whether the server had not answered shortly before now. Safe for concurrent use.
func (g *roleGuard) silentUntil(now time.Time) bool {
	at := int64(now.Sub(trustEpoch))
	if at-g.silentAt.Load() < int64(guardRecheck) {
		return true
	}
	if !g.isSilent() {
		return false
	}
	g.silentAt.Store(at)
	return true
}

// isSilent looks at the socket first: if that is empty because the answer was taken, answered is set by then.
func (g *roleGuard) isSilent() bool {
	empty := false
	err := g.socket.Control(func(fd uintptr) { empty = !evloop.HasInput(fd) })
	return err == nil && empty && !g.answered.Load()
}

// errorReply is a redis.Error that go-redis has not read.
type errorReply string

func (e errorReply) Error() string { return string(e) }
func (errorReply) RedisError()     {}
