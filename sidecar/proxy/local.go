package proxy

import (
	"bytes"
	"strconv"
	"time"

	"ringside/resp"
)

// redisVersion is the version of Redis whose commands this server speaks.
const redisVersion = "7.0.15"

// replier appends the reply to a command that needs no cache server.
type replier func(cl *client, cmd resp.Command, dst []byte) []byte

// answer makes a handler of a function that appends the reply at once.
func answer(reply replier) handler {
	return func(w *worker, cl *client, c *command, cmd resp.Command) bool {
		if w.multi.collecting {
			w.multi.collected = reply(cl, cmd, w.multi.collected)
			return true
		}
		r := w.newRequest(cl, c.index, kindAway)
		w.scratch = reply(cl, cmd, w.scratch[:0])
		w.finish(r, w.scratch)
		w.trimScratch()
		return true
	}
}

func ok(_ *client, _ resp.Command, dst []byte) []byte { return resp.AppendSimple(dst, "OK") }

func ping(_ *client, cmd resp.Command, dst []byte) []byte {
	switch len(cmd.Args) {
	case 1:
		return resp.AppendSimple(dst, "PONG")
	case 2:
		return resp.AppendBulk(dst, cmd.Args[1])
	}
	return resp.AppendError(dst, string(resp.WrongArity("ping")))
}

func echo(_ *client, cmd resp.Command, dst []byte) []byte { return resp.AppendBulk(dst, cmd.Args[1]) }

func clock(cl *client, _ resp.Command, dst []byte) []byte {
	now := cl.worker.loop.Now()
	dst = resp.AppendArray(dst, 2)
	dst = resp.AppendBulk(dst, strconv.FormatInt(now.Unix(), 10))
	return resp.AppendBulk(dst, strconv.Itoa(now.Nanosecond()/int(time.Microsecond)))
}

func role(_ *client, _ resp.Command, dst []byte) []byte {
	dst = resp.AppendArray(dst, 3)
	dst = resp.AppendBulk(dst, "master")
	dst = resp.AppendInt(dst, 0)
	return resp.AppendArray(dst, 0)
}

func clusterDisabled(_ *client, _ resp.Command, dst []byte) []byte {
	return resp.AppendError(dst, "ERR This instance has cluster support disabled")
}

const (
	errWrongPass  = resp.Refusal("WRONGPASS invalid username-password pair or user is disabled.")
	errNoPassword = resp.Refusal("ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?")
	errHelloWatch = resp.Refusal("ERR HELLO cannot change the protocol between WATCH and EXEC")
	errNoProto    = resp.Refusal("NOPROTO unsupported protocol version")
	errHelloAuth  = resp.Refusal("NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time")
)

func (w *worker) auth(cl *client, c *command, cmd resp.Command) bool {
	name, password := []byte(defaultUser), cmd.Args[len(cmd.Args)-1]
	switch len(cmd.Args) {
	case 2:
		if w.server.live().Password == "" {
			cl.refuse(w, errNoPassword)
			return true
		}
	case 3:
		name = cmd.Args[1]
	default:
		cl.refuse(w, errSyntax)
		return true
	}
	user, right := w.server.live().Authenticate(name, password)
	if !right {
		w.stats.badPasswords++
		cl.refuse(w, errWrongPass)
		return true
	}
	cl.logIn(user)
	return answer(ok)(w, cl, c, cmd)
}

// hello is HELLO [2|3 [AUTH user password] [SETNAME name]]. It waits until nothing is owed: the replies to earlier requests are in the
// earlier protocol, and later requests, which may take another connection to the same server, must not overtake them.
func (w *worker) hello(cl *client, c *command, cmd resp.Command) bool {
	if cl.owed > 0 {
		return false
	}
	proto, name := cl.proto, cl.name
	user, authed := User{Name: cl.user, ReadOnly: cl.readOnly}, cl.authed
	args := cmd.Args[1:]
	if len(args) > 0 {
		switch string(args[0]) {
		case "2", "3":
			proto = int(args[0][0] - '0')
		default:
			if _, err := strconv.Atoi(string(args[0])); err != nil {
				cl.refuse(w, resp.Refusal("ERR Protocol version is not an integer or out of range"))
				return true
			}
			cl.refuse(w, errNoProto)
			return true
		}
		args = args[1:]
	}
	for len(args) > 0 {
		switch {
		case bytes.EqualFold(args[0], []byte("auth")) && len(args) >= 3:
			if user, authed = w.server.live().Authenticate(args[1], args[2]); !authed {
				w.stats.badPasswords++
				cl.refuse(w, errWrongPass)
				return true
			}
			args = args[3:]
		case bytes.EqualFold(args[0], []byte("setname")) && len(args) >= 2:
			if !validName(args[1]) {
				cl.refuse(w, errBadName)
				return true
			}
			name = string(args[1])
			args = args[2:]
		default:
			cl.refuse(w, resp.Refusal("ERR Syntax error in HELLO option '"+printable(args[0])+"'"))
			return true
		}
	}
	if !authed {
		cl.refuse(w, errHelloAuth)
		return true
	}
	if proto != cl.proto && cl.session != nil && cl.session.watch != nil {
		cl.refuse(w, errHelloWatch)
		return true
	}
	cl.proto, cl.name = proto, name
	cl.logIn(user)
	return answer(appendHello)(w, cl, c, cmd)
}

func appendHello(cl *client, _ resp.Command, dst []byte) []byte {
	dst = resp.AppendMap(dst, cl.proto, 7)
	dst = resp.AppendBulk(resp.AppendBulk(dst, "server"), "redis")
	dst = resp.AppendBulk(resp.AppendBulk(dst, "version"), cl.redisVersion())
	dst = resp.AppendInt(resp.AppendBulk(dst, "proto"), int64(cl.proto))
	dst = resp.AppendInt(resp.AppendBulk(dst, "id"), cl.id)
	dst = resp.AppendBulk(resp.AppendBulk(dst, "mode"), "standalone")
	dst = resp.AppendBulk(resp.AppendBulk(dst, "role"), "master")
	return resp.AppendArray(resp.AppendBulk(dst, "modules"), 0)
}

func (w *worker) quit(cl *client, c *command, cmd resp.Command) bool {
	if !w.hub.unsubscribedAll(cl) {
		return false
	}
	answer(ok)(w, cl, c, cmd)
	cl.endAfterReplies()
	return true
}

// reset waits as hello does, because it changes the protocol too.
func (w *worker) reset(cl *client, c *command, _ resp.Command) bool {
	if cl.owed > 0 || !w.hub.unsubscribedAll(cl) {
		return false
	}
	cl.endSession(errNotNeeded)
	cl.proto, cl.db, cl.used, cl.name, cl.silent = 2, 0, 0, "", false
	cl.conn.Mute(false)
	cl.logOut()
	r := w.newRequest(cl, c.index, kindAway)
	w.finish(r, resp.AppendSimple(nil, "RESET"))
	return true
}
