package cache

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"ringside/internal/dial"
	"ringside/resp"
)

// routineProbe sends a Watcher's commands to a server that was well at the last probe. It uses the connection of the
// Watcher's client, between that client's calls. Probes are most of an idle sidecar's work, and through go-redis each
// costs twice as much. All that is not routine is left to the client: logins, error replies and replicas.
type routineProbe struct {
	conn    atomic.Pointer[net.Conn] // the last that the client has dialed, which it does on a goroutine of its own
	short   []byte                   // the commands
	long    []byte                   // the same, and INFO
	replies []byte
}

// routineAnswer has the texts of the replies. all is empty unless INFO was asked.
type routineAnswer struct{ replication, marker, all string }

// errNotRoutine says that all replies have been read, and that one of them is not that of a server which is well.
var errNotRoutine = errors.New("an unusual reply")

// routineReadSize is enough for the replies to the short form.
const routineReadSize = 2 << 10

func newRoutineProbe() *routineProbe {
	short := resp.AppendCommandString(nil, "info", "replication")
	short = resp.AppendCommandString(short, "get", markerName)
	long := resp.AppendCommandString(slices.Clone(short), "info")
	write := resp.AppendCommandString(nil, "rpushx", noKey, "") // last, since a server may let it wait
	return &routineProbe{short: append(short, write...), long: append(long, write...)}
}

// dialer returns open, and notes the connections that it makes.
func (p *routineProbe) dialer(open dial.Func) dial.Func {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := open(ctx, network, addr)
		if err == nil {
			p.conn.Store(&conn)
		}
		return conn, err
	}
}

// ask needs a client whose last call has succeeded. After an error other than errNotRoutine, the connection is of no
// further use.
func (p *routineProbe) ask(deadline time.Time, persistence bool) (routineAnswer, error) {
	commands, count := p.short, 3
	if persistence {
		commands, count = p.long, 4
	}
	var space [4][]byte
	replies := space[:count]
	if err := p.exchange(deadline, commands, replies); err != nil {
		return routineAnswer{}, err
	}
	replication, hasReplication := resp.BulkOf(replies[0])
	marker, hasMarker := resp.BulkOf(replies[1])
	all, hasAll := resp.BulkOf(replies[2])
	_, written := resp.IntOf(replies[count-1])
	markerKnown := hasMarker || resp.IsNull(replies[1])
	if !hasReplication || !markerKnown || hasAll != persistence || !written {
		return routineAnswer{}, errNotRoutine
	}
	return routineAnswer{string(replication), string(marker), string(all)}, nil
}

// exchange sends commands, and fills replies with frames that are valid until the next call.
func (p *routineProbe) exchange(deadline time.Time, commands []byte, replies [][]byte) error {
	conn := *p.conn.Load()
	if err := conn.SetDeadline(deadline); err != nil {
		return err
	}
	if _, err := conn.Write(commands); err != nil {
		return err
	}
	var scanner resp.Scanner
	p.replies = p.replies[:0]
	for done, start := 0, 0; done < len(replies); {
		n, err := scanner.Next(p.replies[start:])
		if err != nil {
			return err
		}
		if n > 0 {
			replies[done] = p.replies[start : start+n]
			done++
			start += n
			continue
		}
		if err = p.readMore(conn); err != nil && done > 0 {
			return afterAnswer(err)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (p *routineProbe) readMore(conn net.Conn) error {
	held := slices.Grow(p.replies, routineReadSize)
	n, err := conn.Read(held[len(held):cap(held)])
	p.replies = held[:len(held)+n]
	return err
}
