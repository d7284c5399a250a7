package pgpool

import (
	"context"
	"net"
	"sync"

	"github.com/jackc/pgx/v5/pgconn"
)

// TryConnect opens a session by cc, which it changes, and closes it. That tells what the pool's open sessions cannot:
// whether the server lets new ones in. The session counts against the budget as one that is being opened: it holds a
// connect permit until the server has ended it. The wait for the permit is no part of cc's connect timeout.
func (p *Pool) TryConnect(ctx context.Context, cc *pgconn.Config) error {
	return p.visit(ctx, cc, func(*pgconn.PgConn) error { return nil })
}

// visit is TryConnect that calls do with the session.
func (p *Pool) visit(ctx context.Context, cc *pgconn.Config, do func(*pgconn.PgConn) error) error {
	if p.cfg.Semaphore != nil && !p.slots.behindPooler.Load() {
		release, err := p.connectPermit(ctx)
		if err != nil {
			return err
		}
		if release != nil {
			defer p.holdPermit(cc, release)()
		}
	}
	conn, err := pgconn.ConnectConfig(ctx, cc)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }() // it has only read
	return do(conn)
}

// holdPermit calls release once done has been called and the server has ended every connection that cc has dialled.
// There are several if the DSN has several hosts, or falls back from TLS.
func (p *Pool) holdPermit(cc *pgconn.Config, release func()) (done func()) {
	var mu sync.Mutex // guards holders
	holders := 1
	leave := func() {
		mu.Lock()
		defer mu.Unlock()
		if holders--; holders == 0 {
			release()
		}
	}
	dial := cc.DialFunc
	cc.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		mu.Lock()
		defer mu.Unlock()
		if holders == 0 { // pgx dials to cancel a statement of a connection that it has given up
			return conn, nil
		}
		holders++
		return &gatedConn{Conn: conn, closing: &p.closing, release: leave}, nil
	}
	return leave
}
