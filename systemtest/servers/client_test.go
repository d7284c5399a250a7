package servers

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"ringside/internal/rig"
	"ringside/resp"
)

// A command is a Redis command with its arguments.
type command []string

// A client speaks to one Redis address, for one goroutine. It dials when it has no connection.
type client struct {
	addr   string
	conn   net.Conn
	unread []byte
}

func (c *client) close() {
	if c.conn != nil {
		_ = c.conn.Close() // no reply is wanted any more
	}
	c.conn, c.unread = nil, nil
}

// send pipelines commands and returns their replies as text; see textOf.
func (c *client) send(commands ...command) (replies []string, err error) {
	if c.conn == nil {
		if c.conn, err = net.DialTimeout("tcp", c.addr, rig.Limit); err != nil {
			return nil, err
		}
	}
	if replies, err = c.exchange(commands); err != nil {
		c.close()
	}
	return replies, err
}

func (c *client) exchange(commands []command) (replies []string, err error) {
	var request []byte
	for _, one := range commands {
		request = resp.AppendCommandString(request, one...)
	}
	if err := c.conn.SetDeadline(time.Now().Add(rig.Limit)); err != nil {
		return nil, err
	}
	if _, err := c.conn.Write(request); err != nil {
		return nil, err
	}
	buf := make([]byte, 32<<10)
	for len(replies) < len(commands) {
		reply, n, err := resp.Decode(c.unread)
		if n > 0 {
			replies, c.unread = append(replies, textOf(reply)), c.unread[n:]
			continue
		}
		if err == nil {
			n, err = c.conn.Read(buf)
		}
		if err != nil {
			return nil, err
		}
		c.unread = append(c.unread, buf[:n]...)
	}
	return replies, nil
}

// textOf begins an error with "-", and joins the elements of an array with spaces.
func textOf(v resp.Value) string {
	switch {
	case v.Null:
		return rig.NilReply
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

func isError(reply string) bool {
	_, notANumber := strconv.Atoi(reply)
	return strings.HasPrefix(reply, "-") && notANumber != nil
}

// isOutage reports whether a reply says that the key's cache server cannot serve it now.
func isOutage(reply string) bool {
	code, _, _ := strings.Cut(reply, " ")
	return slices.Contains([]string{"-CACHEDOWN", "-TRYAGAIN", "-LOADING"}, code)
}

// An endpoint is a Redis address of a test: that of a sidecar or of a server.
type endpoint struct {
	r    *fixture
	addr string
}

// try sends commands once, over a new connection.
func (e endpoint) try(commands ...command) []string {
	e.r.Helper()
	c := &client{addr: e.addr}
	defer c.close()
	replies, err := c.send(commands...)
	rig.Must(e.r, err)
	return replies
}

// doAll is try for commands that have to succeed.
func (e endpoint) doAll(commands []command) []string {
	e.r.Helper()
	replies := e.try(commands...)
	if i := slices.IndexFunc(replies, isError); i >= 0 {
		e.r.Fatalf("%.80q at %s: %s", commands[i], e.addr, replies[i])
	}
	return replies
}

// do is doAll for one command.
func (e endpoint) do(words ...string) string {
	e.r.Helper()
	return e.doAll([]command{words})[0]
}

// want fails unless a command gets this reply at its only try.
func (e endpoint) want(reply string, words ...string) {
	e.r.Helper()
	if got := e.do(words...); got != reply {
		e.r.Fatalf("%q at %s: got %.200s, want %.200s", words, e.addr, got, reply)
	}
}

// awaitReply polls a command that changes nothing until its reply begins with the given text.
func (e endpoint) awaitReply(begin string, words ...string) {
	e.r.Helper()
	rig.Eventually(e.r, func() error {
		if got := e.try(words)[0]; !strings.HasPrefix(got, begin) {
			return fmt.Errorf("%q at %s: got %.200s, want %s", words, e.addr, got, begin)
		}
		return nil
	})
}
