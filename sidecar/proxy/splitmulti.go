package proxy

import (
	"slices"

	"ringside/resp"
)

// With Config.SplitTransactions, a transaction without WATCH may span the servers of database 0. It is queued as one
// that needs the whole database, and divided at EXEC, by the routes of that moment: each server gets one transaction
// with its commands, in the client's order. Only each of these parts is atomic. splitexec.go joins their replies.

// allOfZero is the unit that has all keys of database 0.
var allOfZero = unit{whole: true}

// isDivisible reports whether the session's transaction, as far as it is queued, can be divided. One that publishes
// cannot: its message could arrive before another server has made the change that it announces.
func (s *session) isDivisible() bool {
	onlyZero := s.tx.across&^databaseSet(0).with(0) == 0
	return s.watch == nil && onlyZero && !s.tx.ordered && !s.tx.indivisible
}

// maySplit reports whether the keys of the client's transaction may span servers.
func (m *transactor) maySplit(cl *client) bool {
	return m.worker.server.cfg.SplitTransactions && cl.session.isDivisible()
}

// splits reports whether an EXEC of the client has to divide its transaction now. One with the keys of a single server
// is divided too if its deletions must reach the others: see straydelete.go.
func (m *transactor) splits(cl *client) bool {
	w, s := m.worker, cl.session
	switch _, whole := w.wholes.route(0); {
	case whole:
		return false
	case s.tx.unit == allOfZero:
		return m.maySplit(cl)
	}
	return s.tx.deletes && w.routes.mayHaveStrays() && s.isDivisible()
}

// deletesKeys reports whether the command is DEL or UNLINK.
func (c *command) deletesKeys() bool {
	return c.split != nil && c.split.join == joinSum && c.mayWrite()
}

// queuedUnit is unitOf, except that a command which can be divided may have any keys if its transaction may be split.
func (m *transactor) queuedUnit(cl *client, c *command, cmd resp.Command) (unit, error) {
	w := m.worker
	run, divisible := c.split.keysOf(cmd.Args)
	if !divisible || cl.db != 0 || !m.maySplit(cl) {
		to, err := m.unitOf(cl.db, c, cmd)
		cl.session.tx.indivisible = cl.session.tx.indivisible || to.whole
		return to, err
	}
	common := w.route(cmd.Args[run.first]).unit
	for i := run.first; i < run.end; i += run.step {
		key := cmd.Args[i]
		w.sample(c, key)
		if err := w.checkPlainKey(c, key, (*worker).rowInTransaction); err != nil {
			return unit{}, err
		}
		if w.route(key).unit != common {
			common = allOfZero
		}
	}
	return common, nil
}

// execSplit is EXEC of a transaction that spans servers. Nothing is sent unless all of them can be asked.
func (m *transactor) execSplit(cl *client, c *command) bool {
	w, tx := m.worker, cl.session.tx
	x := &splitExec{tx: tx}
	if err := x.divide(cl); err != nil {
		w.turnAway(cl, c, err)
		return true
	}
	for _, p := range x.parts {
		if !p.via.ready {
			return w.openings.await(cl, c, p.via)
		}
	}
	for i := 0; tx.scripts && i < len(x.parts); i++ {
		if err := m.teachAll(x.parts[i].via, &x.parts[i].tx); err != nil {
			w.turnAway(cl, c, err)
			return true
		}
	}
	r := m.start(cl, c, tx, tx.selects)
	r.task, x.waiting, tx.raw = x, len(x.parts), nil
	for i, p := range x.parts {
		m.send(&p.tx, p.via, r, int32(i)*execSteps)
	}
	return true
}

// divide gives each queued command to the parts of the servers that have its keys.
func (x *splitExec) divide(cl *client) error {
	w := cl.worker
	all, err := x.tx.commands(&w.server.live().Limits)
	if err != nil {
		return err
	}
	for _, cmd := range all[1:] { // after MULTI
		c := w.server.commands.ofCall(cmd.Args)
		if c == nil { // it was learned from a server that has gone since
			return errExecAbort
		}
		if run, divisible := c.split.keysOf(cmd.Args); divisible {
			err = x.addDivided(cl, c, cmd.Args, run)
		} else {
			err = x.addWhole(cl, c, cmd)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// addWhole adds a command whose keys are in one vnode. One with bad keys goes to any server, for its error.
func (x *splitExec) addWhole(cl *client, c *command, cmd resp.Command) error {
	w := cl.worker
	var key []byte
	if w.positions, _ = c.info.Keys(cmd.Args, w.positions[:0]); len(w.positions) > 0 {
		key = cmd.Args[w.positions[0]]
	}
	p, err := x.partOf(cl, key)
	if err != nil {
		return err
	}
	p.tx.add(cmd)
	x.commands = append(x.commands, dividedCommand{parts: []*execPart{p}})
	return nil
}

// addDivided adds a command to the part of each of its keys.
func (x *splitExec) addDivided(cl *client, c *command, args [][]byte, run keyRun) error {
	d := dividedCommand{join: c.split.join}
	var names [][][]byte // by index in d.parts
	for i := run.first; i < run.end; i += run.step {
		p, err := x.partOf(cl, args[i])
		if err != nil {
			return err
		}
		n := slices.Index(d.parts, p)
		if n < 0 {
			n, d.parts, names = len(names), append(d.parts, p), append(names, nil)
		}
		names[n] = append(names[n], args[i:i+run.step]...)
		d.ofKey = append(d.ofKey, n)
	}
	for n, p := range d.parts {
		p.tx.add(resp.Command{Args: slices.Insert(run.partArgs(names[n], args), 0, args[0])})
	}
	if c.deletesKeys() && cl.worker.routes.mayHaveStrays() {
		if err := x.addStrays(cl, &d, args); err != nil {
			return err
		}
	}
	x.commands = append(x.commands, d)
	return nil
}

// addStrays has each server delete those keys of a DEL or UNLINK that it does not own.
func (x *splitExec) addStrays(cl *client, d *dividedCommand, args [][]byte) error {
	t := cl.worker.routes.topology
	for i := range t.Caches {
		if !t.InUse(&t.Caches[i]) {
			continue
		}
		u, err := cl.worker.owner(route{server: uint16(i)}, cl.proto)
		if err != nil {
			return err
		}
		call := [][]byte{args[0]}
		for k, key := range args[1:] {
			if d.parts[d.ofKey[k]].via != u {
				call = append(call, key)
			}
		}
		if len(call) > 1 {
			p := x.partVia(u)
			p.tx.add(resp.Command{Args: call})
			d.strays = append(d.strays, p)
		}
	}
	return nil
}

// partOf returns the part of a key's server.
func (x *splitExec) partOf(cl *client, key []byte) (*execPart, error) {
	u, err := cl.worker.ownerFor(cl, cl.worker.route(key))
	if err != nil {
		return nil, err
	}
	return x.partVia(u), nil
}

// partVia returns the part that goes by a connection, a new one if there is none yet.
func (x *splitExec) partVia(u *upstream) *execPart {
	if i := slices.IndexFunc(x.parts, func(p *execPart) bool { return p.via == u }); i >= 0 {
		return x.parts[i]
	}
	p := &execPart{via: u}
	x.parts = append(x.parts, p)
	return p
}
