package proxy

import (
	"fmt"
	"strings"

	"ringside/cache"
	"ringside/resp"
)

// dispatch begins the request that cmd asks for; false: not now, see handler.
func (w *worker) dispatch(cl *client, cmd resp.Command) bool {
	var c *command
	var begun bool
	if info := resp.Lookup(cmd.Args[0]); info != nil && info.Subcommands == nil && info.ArityOK(len(cmd.Args)) {
		c = w.commands.list[info.Index]
	} else if c, begun = w.findCommand(cl, cmd); c == nil {
		return begun
	}
	cl.last = c.index
	if cl.screened {
		if done, begun := cl.screen(c, cmd); done {
			return begun
		}
	}
	if len(w.openings.waiting) > 0 {
		if err := w.openings.missed(cl); err != nil {
			w.turnAway(cl, c, err)
			return true
		}
	}
	if (cl.db != 0 || c.databases != nil) && c.data && !cl.onlyListens() {
		if ok, err := w.wholes.enter(cl, c, cmd.Args); !ok {
			return w.waitOrTurnAway(cl, c, err)
		}
	}
	if w.change.gate != nil {
		if ok, err := w.change.gate.admit(cl, c, cmd); !ok {
			return w.waitOrTurnAway(cl, c, err)
		}
	}
	switch {
	case w.near.prefixes != nil && w.near.mayBePlain(cl, c, cmd.Args):
		begun = w.near.begin(cl, c, cmd)
	case cl.session != nil: // run, written out: it is too large to be inlined
		begun = w.inSession(cl, c, cmd)
	default:
		begun = c.handlerIn(cl.db)(w, cl, c, cmd)
	}
	if begun && len(w.openings.waiting) > 0 {
		delete(w.openings.waiting, cl)
	}
	return begun
}

// run gives a command that dispatch has admitted to its handler.
func (w *worker) run(cl *client, c *command, cmd resp.Command) bool {
	if cl.session != nil {
		return w.inSession(cl, c, cmd)
	}
	return c.handlerIn(cl.db)(w, cl, c, cmd)
}

const errNoAuth = resp.Refusal("NOAUTH Authentication required.")

// refuse answers with an error that the proxy itself decides on.
func (cl *client) refuse(w *worker, err error) { w.fail(w.local(cl), err) }

// spoken writes a command's name as people do: CLIENT KILL.
func spoken(name string) string { return strings.ToUpper(strings.ReplaceAll(name, "|", " ")) }

// single sends a command about one key to the server that owns it, or answers for the row that the key names.
func (w *worker) single(cl *client, c *command, cmd resp.Command) bool {
	// Every hit passes through here, so the steps of routeKeys and forward are written out for one key: there is no
	// list of key positions to build, no script to teach, and no call that the work does not need.

	key := cmd.Args[c.info.First]
	w.sample(c, key)
	if w.near.rows && c.near && w.near.rowInitials.has(key) && w.near.getRow(cl, c, key) {
		return true
	}
	isRow, err := w.server.keyspaces.Match(w.hasher, key, &w.key)
	if err != nil {
		cl.refuse(w, err)
		return true
	}
	if isRow {
		return w.row(cl, c, cmd)
	}
	if err := checkPlain(key); err != nil {
		cl.refuse(w, err)
		return true
	}
	u, err := w.ownerFor(cl, w.route(key))
	if err != nil {
		cl.refuse(w, err)
		return true
	}
	if !u.ready {
		return w.openings.await(cl, c, u)
	}
	w.pass(cl, c, cmd, u)
	return true
}

// checkPlain refuses the names of our own entries: whoever could write them could make any row read as anything.
func checkPlain(key []byte) error {
	if isOurs(key) {
		return resp.Refusal("ERR keys that begin with " + cache.Prefix + " are ringside's own")
	}
	return nil
}

// isOurs reports whether the name of a key or a channel is one that sidecars use among themselves.
func isOurs(name []byte) bool {
	return len(name) >= len(cache.Prefix) && string(name[:len(cache.Prefix)]) == cache.Prefix
}

// together sends a command about several keys to the one server that owns them all. In a spread database, keys of
// different vnodes are refused even if they lie on one server today: tomorrow they may not.
func (w *worker) together(cl *client, c *command, cmd resp.Command) bool {
	to, err := w.routeKeys(cl.db, c, cmd, (*worker).senseless)
	if err != nil {
		cl.refuse(w, err)
		return true
	}
	return w.forward(cl, c, cmd, to)
}

// forward sends a command to one server once the connection is ready, after the script that the command needs.
func (w *worker) forward(cl *client, c *command, cmd resp.Command, to route) bool {
	u, err := w.ownerFor(cl, to)
	if err != nil {
		cl.refuse(w, err)
		return true
	}
	if !u.ready {
		return w.openings.await(cl, c, u)
	}
	if c.teach != nil {
		if p := cl.lastPublishing(); p != nil && p.via != u {
			return false // a script may publish, and must not overtake the client's earlier messages
		}
		c.teach(w, u, cmd.Args)
	}
	w.pass(cl, c, cmd, u)
	return true
}

// serverRefuses reports whether the keys of a call are wrong in a way that makes every server refuse it: a number of
// keys that is no number or does not fit the call, or no keys where the command needs some. Such a call changes
// nothing, so any server may be asked, and its error is Redis's own in each version.
func (w *worker) serverRefuses(c *command, args [][]byte) bool {
	if c.info.Flags&(resp.FlagMovablekeys|resp.FlagModule) != resp.FlagMovablekeys || c.inMulti != multiByKeys {
		return false
	}
	positions, err := c.info.Keys(args, w.positions[:0])
	w.positions = positions
	return err != nil || len(positions) == 0 && !c.info.Flags.Has(resp.FlagNoMandatoryKeys)
}

// orServersError is run, except that a call for which serverRefuses holds goes to any server for its error.
func orServersError(run handler) handler {
	return func(w *worker, cl *client, c *command, cmd resp.Command) bool {
		if w.serverRefuses(c, cmd.Args) {
			return w.anyOne(cl, c, cmd)
		}
		return run(w, cl, c, cmd)
	}
}

// routeKeys returns the one route of all keys of a command in a database. onRow makes the error for a key that is a
// row, which is in w.key. Keys of one vnode get its route in a whole database 0 too, so that a transaction or a blocked
// command on them goes on when the database is spread.
func (w *worker) routeKeys(db int, c *command, cmd resp.Command, onRow func(*worker, *command) error) (route, error) {
	whole, isWhole := w.wholes.route(db)
	if db != 0 {
		return whole, nil
	}
	positions, err := c.info.Keys(cmd.Args, w.positions[:0])
	w.positions = positions
	switch {
	case isWhole && (err != nil || len(positions) == 0):
		return whole, nil // the server knows best what is wrong
	case err != nil:
		return route{}, err
	case len(positions) == 0:
		return route{}, resp.Refusal(fmt.Sprintf("ERR %s without a key is not offered by ringside: no key, no server; "+
			"it works in a whole database, such as 1", spoken(c.info.Name)))
	}
	all := w.route(cmd.Args[positions[0]])
	for i, p := range positions {
		key := cmd.Args[p]
		w.sample(c, key)
		if err := w.checkPlainKey(c, key, onRow); err != nil {
			return route{}, err
		}
		if i > 0 && !all.whole && w.route(key).unit != all.unit {
			if !isWhole {
				return route{}, w.crossSlot()
			}
			all = whole
		}
	}
	if c.sorts && !all.whole && w.sortsElsewhere(cmd.Args, all.unit) {
		if !isWhole {
			return route{}, errSortPattern
		}
		all = whole
	}
	return all, nil
}

// checkPlainKey refuses a name in database 0 that is a row's, by onRow, or a reserved one.
func (w *worker) checkPlainKey(c *command, key []byte, onRow func(*worker, *command) error) error {
	switch isRow, err := w.server.keyspaces.Match(w.hasher, key, &w.key); {
	case err != nil:
		return err
	case isRow:
		return onRow(w, c)
	}
	return checkPlain(key)
}

// senseless says that a command cannot be used on the row in w.key.
func (w *worker) senseless(c *command) error {
	if c.expires {
		return w.doesNotApply(spoken(c.info.Name), whyNoExpiry)
	}
	return w.doesNotApply(spoken(c.info.Name), whatRowsTake)
}

// The reasons that doesNotApply gives.
const (
	whyNoExpiry  = "the life of its cached copy is the keyspace's ttl, and the row itself does not expire"
	whatRowsTake = "rows take GET, MGET, EXISTS, TOUCH, STRLEN, TYPE, TTL, PTTL, HGETALL, HGET, HMGET, HEXISTS, " +
		"HKEYS, HVALS, HLEN, SET, HSET, HMSET, HINCRBY, DEL and UNLINK"
)

// doesNotApply refuses a command, or one form of it, on the row in w.key.
func (w *worker) doesNotApply(what, why string) error {
	key, table := printable(w.key.Text), w.key.Keyspace.Table
	return resp.Refusal(fmt.Sprintf("ERR %s does not apply to %s: it is a row of table %s; %s", what, key, table, why))
}

// printable is a key as it may stand in an error reply.
func printable(key []byte) string {
	const longest = 64
	if len(key) > longest {
		return fmt.Sprintf("%q...", key[:longest])
	}
	quoted := fmt.Sprintf("%q", key)
	return quoted[1 : len(quoted)-1]
}
