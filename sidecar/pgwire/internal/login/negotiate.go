package login

import (
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
)

// What stands in place of the protocol version in a packet that is no StartupMessage.
const (
	cancelRequest = 1234<<16 | 5678
	sslRequest    = 1234<<16 | 5679
	gssencRequest = 1234<<16 | 5680
)

const (
	maxMessage   = 10_000 // bytes; PostgreSQL's limit for a StartupMessage
	headerLength = 8      // of a packet: its length and its code
	tlsHandshake = 0x16   // the first byte of a ClientHello
	alpn         = "postgresql"
)

// negotiate answers requests for encryption until a StartupMessage comes, whose version and body it returns, or a
// CancelRequest, which it puts into r. Each kind of encryption may be asked for once, so it reads at most four packets.
func (a *Acceptor) negotiate(r *Request) (version uint32, body []byte, err error) {
	var askedSSL, askedGSS bool
	for first := true; ; first = false {
		head, err := readHead(r.Conn)
		if err != nil {
			return 0, nil, err
		}
		if first && head[0] == tlsHandshake {
			if err := a.directTLS(r, head); err != nil {
				return 0, nil, err
			}
			continue
		}
		code, body, err := readPacket(r.Conn, head)
		if err != nil {
			return 0, nil, err
		}
		switch {
		case code == cancelRequest:
			r.Cancel, err = parseCancel(body)
			return 0, nil, err
		case code != sslRequest && code != gssencRequest:
			return code, body, nil
		case len(body) > 0:
			err = violation("received unencrypted data after the request for encryption")
		case r.TLS, code == sslRequest && askedSSL, code == gssencRequest && askedGSS:
			err = violation("encryption was requested twice")
		case code == sslRequest && a.tls != nil:
			if _, err = r.Conn.Write([]byte{'S'}); err == nil {
				_, err = a.handshake(r, r.Conn)
			}
		default:
			askedSSL, askedGSS = askedSSL || code == sslRequest, askedGSS || code == gssencRequest
			_, err = r.Conn.Write([]byte{'N'})
		}
		if err != nil {
			return 0, nil, err
		}
	}
}

// readHead reads the length of a packet, and up to one byte beyond its header if that has arrived. Only requests for
// encryption end with their header, so in their case that byte shows that the client has not waited for the answer.
func readHead(conn net.Conn) ([]byte, error) {
	head := make([]byte, headerLength+1)
	n, err := io.ReadAtLeast(conn, head, 4)
	return head[:n], err
}

// readPacket reads the rest of the packet that begins with head.
func readPacket(conn net.Conn, head []byte) (code uint32, body []byte, err error) {
	length := binary.BigEndian.Uint32(head)
	switch {
	case head[0] != 0:
		return 0, nil, otherProtocol(head)
	case length < headerLength || length > maxMessage:
		return 0, nil, violation("the startup packet has %d bytes; allowed are %d to %d", length, headerLength, maxMessage)
	}
	packet := make([]byte, max(int(length), len(head)))
	if _, err := io.ReadFull(conn, packet[copy(packet, head):]); err != nil {
		return 0, nil, err
	}
	return binary.BigEndian.Uint32(packet[4:]), packet[headerLength:], nil
}

// otherProtocol tells an HTTP client in HTTP, and any other in RESP, that it has the wrong port.
func otherProtocol(head []byte) *Error {
	const text = "this is ringside's SQL port"
	e := violation("the client does not speak PostgreSQL's protocol")
	e.foreign = "-ERR " + text + ": Redis clients connect to redis.listen\r\n"
	if slices.Contains([]string{"GET ", "HEAD", "POST", "PUT ", "PATC", "DELE", "OPTI"}, string(head[:4])) {
		const body = text + ": HTTP clients connect to admin.listen\n"
		e.foreign = fmt.Sprintf("HTTP/1.1 400 Bad Request\r\nConnection: close\r\nContent-Type: text/plain\r\n"+
			"Content-Length: %d\r\n\r\n%s", len(body), body)
	}
	return e
}

// parseCancel returns no *Error, since a CancelRequest is never answered.
func parseCancel(body []byte) (*CancelKey, error) {
	if len(body) != 8 {
		return nil, errors.New("the key of the cancel request has the wrong length")
	}
	return &CancelKey{PID: binary.BigEndian.Uint32(body), Secret: binary.BigEndian.Uint32(body[4:])}, nil
}

// directTLS serves a client that begins with its ClientHello (sslnegotiation=direct). It must name the protocol, so
// that a connection meant for another service with the same certificate cannot be diverted here.
func (a *Acceptor) directTLS(r *Request, head []byte) error {
	if a.tls == nil {
		return errors.New("the client began with TLS, and postgres.tls is not set")
	}
	state, err := a.handshake(r, &replayed{Conn: r.Conn, head: head})
	if err == nil && state.NegotiatedProtocol != alpn {
		return violation("a connection that begins with TLS must name the protocol %q by ALPN", alpn)
	}
	return err
}

func (a *Acceptor) handshake(r *Request, over net.Conn) (tls.ConnectionState, error) {
	conn := tls.Server(over, a.tls)
	if err := conn.Handshake(); err != nil {
		return tls.ConnectionState{}, fmt.Errorf("TLS handshake: %w", err)
	}
	r.Conn, r.TLS = conn, true
	return conn.ConnectionState(), nil
}

// replayed is a connection whose first bytes have been read already.
type replayed struct {
	net.Conn
	head []byte
}

func (c *replayed) Read(p []byte) (int, error) {
	if len(c.head) == 0 {
		return c.Conn.Read(p)
	}
	n := copy(p, c.head)
	c.head = c.head[n:]
	return n, nil
}
