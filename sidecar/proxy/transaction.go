package proxy

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"

	"ringside/resp"
)

// transactor queues and runs the transactions of one worker's clients.
type transactor struct {
	worker     *worker
	collecting bool   // replies made at once are elements of an EXEC's
	collected  []byte // that one, in the making
}

// A transaction is queued here and sent as one piece, MULTI ... EXEC, when EXEC comes. So it needs no connection of its own: on a shared
// one it lies between the requests of others as one command does, and a client that leaves before EXEC leaves nothing behind. With WATCH
// it is sent on the connection that watches, which is the client's own. The price: an error that only the server can know (no memory
// left) shows at EXEC, not in place of +QUEUED; the transaction is called off then just the same.
//
// All keys are in one unit, or in whole databases on one server (wholemulti.go), unless the transaction is split
// (splitmulti.go). Commands that are answered here are run when the server has answered, if it has run the transaction.
type transaction struct {
	raw    []byte // MULTI and the commands for the server; nothing while there are none
	sent   int    // how many those are
	locals []localCommand
	n      int // all commands
	unit   unit
	placed bool // unit is known
	selection
	reads readShape
	// scripts: one of the commands runs a script, which the server may have to be taught.
	scripts bool
	// ordered: one of the commands is about publish and subscribe, so EXEC waits until nothing is owed.
	ordered bool
	pubsub  []queuedPubSub
	// indivisible: one of the commands needs a whole database.
	indivisible bool
	// deletes: one of the commands is DEL or UNLINK.
	deletes bool
	// aborted: a command was refused, so EXEC will be.
	aborted bool
	near    queuedWait

	// Once EXEC has come.
	request      *request
	alone        bool // the client's later commands wait for it
	multiRefused bool
	refusal      string // the server's, of a command
}

// localCommand is a command of a transaction that is answered here.
type localCommand struct {
	at   int // its place among all
	c    *command
	args [][]byte
}

// watch is what WATCH has bound the next transaction to.
type watch struct {
	place place
	lost  error // why the connection that watched is gone; nil: it is there
	moved bool  // another server has the keys, or had them meanwhile
}

// besideWatch says why a command at p cannot go by the connection that watches, the only one of its own that a client
// may have.
func (m *transactor) besideWatch(x *watch, p place) error {
	if x.place.db != p.db {
		return resp.Refusal(fmt.Sprintf("ERR keys of database %d are watched: UNWATCH before WATCH or a blocking command "+
			"in another database", x.place.db))
	}
	if _, err := m.worker.commonUnit(x.place.unit, p.unit); err != nil {
		return err
	}
	p.unit = x.place.unit
	if !x.moved && x.place != p { // once keys have moved EXEC will fail, whatever is watched besides
		return errRingChanged
	}
	return nil
}

const (
	errNested       = resp.Refusal("ERR MULTI calls can not be nested")
	errNoMulti      = resp.Refusal("ERR EXEC without MULTI")
	errNoDiscard    = resp.Refusal("ERR DISCARD without MULTI")
	errWatchInMulti = resp.Refusal("ERR WATCH inside MULTI is not allowed")
	errNotInMulti   = resp.Refusal("ERR Command not allowed inside a transaction")
	errExecAbort    = resp.Refusal("EXECABORT Transaction discarded because of previous errors.")
	errCrossSlot    = resp.Refusal("CROSSSLOT Keys in request don't hash to the same slot")
)

// abort makes EXEC fail. What was queued is of no use any more.
func (tx *transaction) abort() {
	*tx = transaction{aborted: true, selection: selection{began: tx.began}}
}

// reject refuses a command that cannot even be begun, which calls off the transaction that it was to be part of.
// c is nil if the command is not known.
func (w *worker) reject(cl *client, c *command, err resp.Refusal) {
	if cl.inMulti() {
		cl.session.tx.abort()
	}
	if c != nil && c.commits {
		w.multi.drop(cl)
		err = "EXECABORT Transaction discarded because of: " + resp.Refusal(strings.TrimPrefix(string(err), "ERR "))
	}
	cl.refuse(w, err)
}

// begin is MULTI.
func (m *transactor) begin(cl *client, c *command, cmd resp.Command) bool {
	w := m.worker
	if cl.inMulti() {
		cl.refuse(w, errNested)
		return true
	}
	cl.needSession().tx = &transaction{selection: selection{began: cl.db}, near: queuedWait{version: w.near.version}}
	return answer(ok)(w, cl, c, cmd)
}

// discard is DISCARD.
func (m *transactor) discard(cl *client, c *command, cmd resp.Command) bool {
	w := m.worker
	if !cl.inMulti() {
		cl.refuse(w, errNoDiscard)
		return true
	}
	m.drop(cl)
	return answer(ok)(w, cl, c, cmd)
}

// drop forgets the transaction and what is watched.
func (m *transactor) drop(cl *client) {
	s := cl.session
	if s == nil {
		return
	}
	if s.tx != nil {
		cl.selectDatabase(s.tx.began)
	}
	s.tx = nil
	m.unwatchOwn(s)
}

// unwatchOwn forgets what is watched. The connection stays for the next use.
func (m *transactor) unwatchOwn(s *session) {
	if s.watch == nil {
		return
	}
	s.watch = nil
	if s.own != nil {
		s.own.sendCommand(nil, stepNone, []byte("UNWATCH"))
		s.restOwn(m.worker)
	}
}

// unwatch is UNWATCH. Nothing has to be waited for: the connection that watches is also the one by which EXEC would come.
func unwatch(cl *client, _ resp.Command, dst []byte) []byte {
	if cl.session != nil {
		cl.worker.multi.unwatchOwn(cl.session)
	}
	return resp.AppendSimple(dst, "OK")
}

// watchKeys is WATCH. It waits until nothing is owed, and all that follows waits for it: the reads after it, which go by a shared
// connection, must see what is watched or something newer.
func (m *transactor) watchKeys(cl *client, c *command, cmd resp.Command) bool {
	w := m.worker
	if cl.inMulti() {
		cl.refuse(w, errWatchInMulti)
		return true
	}
	if cl.owed > 0 {
		return false
	}
	to, err := w.routeKeys(cl.db, c, cmd, (*worker).rowInTransaction)
	s := cl.needSession()
	var p place
	if err == nil && s.watch != nil && s.watch.lost != nil && !s.watch.moved {
		err = &CacheDownError{Server: s.watch.place.name, Err: fmt.Errorf("the connection that watched earlier keys is lost: %w", s.watch.lost)}
	}
	if err == nil {
		p, err = w.placeOf(to)
	}
	if err == nil && s.watch != nil {
		if err = m.besideWatch(s.watch, p); err == nil && s.watch.moved {
			return answer(ok)(w, cl, c, cmd)
		}
	}
	var u *upstream
	if err == nil {
		u, err = w.ownOf(cl, to)
	}
	if err != nil {
		cl.refuse(w, err)
		return true
	}
	if !u.ready {
		return w.openings.await(cl, c, u)
	}
	opens := s.watch == nil
	if opens {
		s.watch = &watch{place: p}
	} else {
		s.watch.place.unit, _ = w.commonUnit(s.watch.place.unit, p.unit) // besideWatch has found one
	}
	w.sendOwn(cl, c, cmd, u, &ownCall{opens: opens})
	return true
}

// queue puts a command into the transaction.
func (m *transactor) queue(cl *client, c *command, cmd resp.Command) bool {
	w := m.worker
	s := cl.session
	if err := m.enqueue(cl, c, cmd); err != nil {
		s.tx.abort()
		cl.refuse(w, err)
		return true
	}
	if c.teach != nil {
		s.tx.scripts = true
	}
	s.tx.deletes = s.tx.deletes || c.deletesKeys()
	s.tx.notePubSub(c, cmd.Args)
	w.finish(w.newRequest(cl, c.index, kindAway), queuedReply)
	return true
}

var queuedReply = []byte("+QUEUED\r\n")

func (m *transactor) enqueue(cl *client, c *command, cmd resp.Command) error {
	tx := cl.session.tx
	if done, err := m.enqueueRead(cl, c, cmd); done {
		return err
	}
	switch {
	case c.info.Flags.Has(resp.FlagNoMulti):
		return errNotInMulti
	case c.inMulti == multiLocal, c.inMulti == multiImmediate: // SELECT, by queueSelect
		if tx.aborted {
			return nil
		}
		args := make([][]byte, len(cmd.Args))
		for i, a := range cmd.Args {
			args[i] = bytes.Clone(a)
		}
		tx.locals = append(tx.locals, localCommand{at: tx.n, c: c, args: args})
	case m.runsAnywhere(cl.db, c, cmd.Args), cl.db == 0 && m.worker.serverRefuses(c, cmd.Args):
		if tx.aborted {
			return nil
		}
		tx.add(cmd)
	default:
		to, err := m.queuedUnit(cl, c, cmd)
		if err != nil || tx.aborted {
			return err
		}
		if err := m.widen(cl, to, c, cmd.Args); err != nil {
			return err
		}
		tx.selectOnServer(int(to.db))
		if to.db == 0 && c.allKeys {
			cmd = resp.Command{Args: withoutReserved(c, cmd.Args)}
		}
		tx.add(cmd)
	}
	tx.n++
	return m.bound(tx)
}

// add appends a command for the server.
func (tx *transaction) add(cmd resp.Command) {
	if tx.sent == 0 {
		tx.raw = resp.AppendCommandString(tx.raw, "MULTI")
	}
	if cmd.Raw != nil {
		tx.raw = append(tx.raw, cmd.Raw...)
	} else {
		tx.raw = resp.AppendCommand(tx.raw, cmd.Args...)
	}
	tx.sent++
}

// commands returns the commands for the server.
func (tx *transaction) commands(limits *resp.Limits) ([]resp.Command, error) {
	parser := resp.Parser{Limits: limits}
	var all []resp.Command
	for raw := tx.raw; len(raw) > 0; {
		cmd, n, err := parser.Next(raw)
		if err != nil || n == 0 {
			return nil, errStrangeTransaction
		}
		raw = raw[n:]
		cmd.Args = slices.Clone(cmd.Args)
		all = append(all, cmd)
	}
	return all, nil
}

var errStrangeTransaction = errors.New("a queued command cannot be read again")

// teachAll makes sure that a server can run the scripts of a transaction that this sidecar knows.
func (m *transactor) teachAll(u *upstream, tx *transaction) error {
	w := m.worker
	all, err := tx.commands(&w.server.live().Limits)
	for _, cmd := range all {
		info, e := resp.Resolve(cmd.Args)
		if e != nil {
			continue
		}
		if teach := w.commands.list[info.Index].teach; teach != nil {
			teach(w, u, cmd.Args)
		}
	}
	return err
}

// bound refuses what is more than one client may have queued.
func (m *transactor) bound(tx *transaction) error {
	size := len(tx.raw)
	for i := range tx.locals {
		size += commandSize(tx.locals[i].args)
	}
	cfg := &m.worker.server.cfg
	if tx.n > cfg.QueuedCommands || size > cfg.QueuedBytes {
		return resp.Refusal(fmt.Sprintf("ERR the transaction is too large: at most %d commands and %d bytes may be queued", cfg.QueuedCommands, cfg.QueuedBytes))
	}
	return nil
}

// unitOf returns where a command of a transaction has to run.
func (m *transactor) unitOf(db int, c *command, cmd resp.Command) (unit, error) {
	w := m.worker
	whole, isWhole := w.wholes.route(db)
	switch {
	case c.inMulti == multiByChannel && isOurs(cmd.Args[1]):
		return unit{}, errOurChannel
	case isWhole && (c.inMulti == multiByChannel || c.inMulti == multiAnywhere),
		isWhole && c.inMulti == multiIfWhole && c.info.Class == resp.ClassOther:
		return whole.unit, nil
	case c.inMulti == multiByChannel: // a channel lives where a key of that name would
		return w.route(cmd.Args[1]).unit, nil
	case c.inMulti == multiIfWhole && !isWhole:
		return unit{}, resp.Refusal(fmt.Sprintf("ERR %s is not offered by ringside inside MULTI in a spread database",
			spoken(c.info.Name)))
	case c.inMulti == multiRefused:
		return unit{}, resp.Refusal(fmt.Sprintf("ERR %s is not offered by ringside inside MULTI", spoken(c.info.Name)))
	}
	to, err := w.routeKeys(db, c, cmd, (*worker).rowInTransaction)
	return to.unit, err
}

// rowInTransaction says that the row in w.key cannot take part: it is on a shard, and its writes end before they are acknowledged.
func (w *worker) rowInTransaction(*command) error {
	k := &w.key
	return resp.Refusal(fmt.Sprintf("ERR %s cannot be used with MULTI or WATCH: it is a row of table %s", printable(k.Text), k.Keyspace.Table))
}
