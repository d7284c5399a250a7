package compat

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"ringside/resp"
)

// A client is one connection to a Redis address, for one goroutine.
type client struct {
	conn   net.Conn
	unread []byte
}

func connect(addr string) (*client, error) {
	conn, err := net.DialTimeout("tcp", addr, waitLimit)
	return &client{conn: conn}, err
}

// dial is connect to an address that has to be there.
func dial(t *testing.T, addr string) *client {
	t.Helper()
	c, err := connect(addr)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func (c *client) close() { _ = c.conn.Close() } // no reply is wanted any more

// try sends a command and returns its reply as text; that of an error begins with "-".
func (c *client) try(command ...string) (string, error) {
	if err := c.conn.SetDeadline(time.Now().Add(waitLimit)); err != nil {
		return "", err
	}
	if _, err := c.conn.Write(resp.AppendCommandString(nil, command...)); err != nil {
		return "", err
	}
	buf := make([]byte, 4096)
	for {
		reply, n, err := resp.Decode(c.unread)
		if n > 0 || err != nil {
			c.unread = c.unread[n:]
			return textOf(reply), err
		}
		if n, err = c.conn.Read(buf); err != nil {
			return "", err
		}
		c.unread = append(c.unread, buf[:n]...)
	}
}

// do repeats a command while it is refused for want of time, as on a busy machine. So the command must be idempotent.
func (c *client) do(t *testing.T, command ...string) (reply string) {
	t.Helper()
	eventually(t, func() (err error) {
		if reply, err = c.try(command...); err != nil {
			t.Fatalf("%q at %s: %v", command, c.conn.RemoteAddr(), err)
		}
		code, _, _ := strings.Cut(reply, " ")
		if slices.Contains([]string{"-OVERLOADED", "-CACHEDOWN", "-SHARDDOWN", "-TRYAGAIN"}, code) {
			return fmt.Errorf("%q at %s: %s", command, c.conn.RemoteAddr(), reply)
		}
		return nil
	})
	return reply
}

const nilReply = "(nil)"

func isError(reply string) bool { return strings.HasPrefix(reply, "-") }

func textOf(v resp.Value) string {
	switch {
	case v.Null:
		return nilReply
	case v.Kind == resp.KindError:
		return "-" + v.Text
	case v.Kind == resp.KindInt:
		return strconv.FormatInt(v.Int, 10)
	case v.Kind == resp.KindArray:
		var elements []string
		for _, e := range v.Elems {
			elements = append(elements, textOf(e))
		}
		return strings.Join(elements, " ")
	}
	return v.Text
}
