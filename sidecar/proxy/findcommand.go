package proxy

import (
	"bytes"
	"slices"
	"strings"
	"time"

	"ringside/resp"
)

// findCommand returns the treatment of a call that is not simply one of a built-in command: that of a subcommand, or
// one that only the cache servers know. If it returns nil, begun is what dispatch returns: the call has been answered,
// or it waits until the servers have said what they have.
func (w *worker) findCommand(cl *client, cmd resp.Command) (c *command, begun bool) {
	cl.last = w.stats.other
	named := resp.Lookup(cmd.Args[0])
	if info := called(named, cmd.Args); info != nil {
		c = w.commands.list[info.Index]
		cl.last = c.index
	}
	switch {
	case c != nil && c.info.ArityOK(len(cmd.Args)):
		if c.describes && cl.authed && w.awaitOffer(cl) == nil {
			return nil, false
		}
		return c, false
	case named == nil && w.notRedis(cl, cmd):
		return nil, true
	case c != nil && !c.anyArity:
		w.reject(cl, c, resp.WrongArity(c.info.Name))
		return nil, true
	case named != nil && isOwnCommand(named.Name+"|"):
		w.reject(cl, nil, resp.UnknownSubcommand(cmd.Args))
		return nil, true
	}
	o := w.awaitOffer(cl)
	if o == nil {
		return nil, false
	}
	learned, err := o.find(cmd.Args)
	if _, placed := w.wholes.route(cl.db); cl.db > 0 && !placed {
		err = nil // the call has the database placed, and is dispatched again when its server is known
	}
	switch {
	case learned == nil || err != nil:
		w.relearn(o)
		w.rejectUnoffered(cl, o, c != nil, cmd.Args, err)
		return nil, true
	case c != nil && c.describes:
		return c, false
	case w.pause.timer != nil:
		return learned.paused, false
	}
	return learned.usual, false
}

// rejectUnoffered refuses a call that the offer does not accept. err is what offer.find has returned.
func (w *worker) rejectUnoffered(cl *client, o *offer, builtIn bool, args [][]byte, err error) {
	w.forgetHold(cl) // it may have waited for a connection or a hand-over while another offer held
	switch {
	case !cl.authed && err != nil:
		err = errNoAuth // the refusal names servers
	case err != nil:
	case cl.authed && !builtIn && o.kinds == nil && o.down != nil:
		err = o.down // a client that probes for a command must not conclude that there is none
	default:
		err = o.unknown(args)
	}
	if cl.inMulti() {
		cl.session.tx.abort()
	}
	cl.refuse(w, err)
}

// isOwnCommand tells the subcommands of CLIENT, which are never learned. They are about the client's connection, which
// ends at the sidecar, and libraries try new ones while they connect, which must not wait for any server.
func isOwnCommand(name string) bool { return strings.HasPrefix(name, "client|") }

// notRedis answers RING, and hangs up on a web browser. It reports whether the call was one of these.
func (w *worker) notRedis(cl *client, cmd resp.Command) bool {
	switch {
	case resp.IsHTTP(cmd.Args[0]):
		w.server.log.Warn("a web page may be trying to talk to this port through a browser: connection closed",
			"client", cl.conn.RemoteAddr())
		cl.noReply = true
		cl.conn.Close(errHTTP)
	case !bytes.EqualFold(cmd.Args[0], []byte("ring")):
		return false
	case !cl.authed:
		cl.refuse(w, errNoAuth)
	case cl.inMulti() || cl.onlyListens():
		w.reject(cl, nil, "ERR RING is not offered by ringside inside MULTI, nor to a client that is subscribed")
	default:
		w.ring(cl, cmd)
	}
	return true
}

// offerFor returns what is known of the commands of a client's database. While keys move, both ends count.
func (w *worker) offerFor(cl *client) *offer {
	l, t, db := w.server.commands.learner, w.routes.topology, max(cl.db, 0)
	servers := w.routes.owners
	if to, placed := w.wholes.route(db); db > 0 && !placed {
		servers = w.routes.serving
	} else if db > 0 {
		servers = slices.Compact([]uint16{to.server, w.finalOwner(to)})
	}
	k, latest := l.known.Load(), &l.offers[db]
	o := latest.Load()
	if o == nil || o.known != k || o.topology != t || !slices.Equal(o.servers, servers) {
		o = newOffer(k, t, servers)
		latest.Store(o)
	}
	return o
}

// awaitOffer is offerFor, but it returns nil and has the client wait while a server has not been asked yet.
func (w *worker) awaitOffer(cl *client) *offer {
	o, l := w.offerFor(cl), w.server.commands.learner
	if o.unasked == nil {
		if w.now >= o.retryAt {
			w.relearn(o)
		}
		return o
	}
	l.await(cl, o.known)
	for _, p := range o.unasked {
		l.ask(w, p, o.known)
	}
	return nil
}

// relearn asks those servers of an offer again whose reply is old, or that could not be asked a while ago.
// It does not wait for them.
func (w *worker) relearn(o *offer) {
	for _, i := range o.servers {
		p := processOf(&o.topology.Caches[i])
		reply := o.known.replies[p]
		age := time.Duration(w.now - reply.at)
		if age >= relearnAfter || reply.table == nil && age >= retryAfter {
			w.server.commands.learner.ask(w, p, o.known)
		}
	}
}

// unknownTimeout is the timeoutArg of a learned command: COMMAND does not say which argument limits the wait.
func unknownTimeout([][]byte) (int, time.Duration) { return 0, 0 }
