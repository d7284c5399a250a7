package backend

import "ringside/internal/sql/wire"

// ownPortal is where the sidecar runs its own statements, so that the client's unnamed portal survives them.
const ownPortal = "ringside"

// expect notes that a message was sent, which the server will answer unless it is skipping.
func (be *Backend) expect(r reply) {
	r.version = be.client.StatementVersion()
	switch {
	case be.lost != nil:
		be.failAt(be.lost, r.version)
	case be.skipping && r.to != wire.Sync:
		be.unanswered(r)
	default:
		be.implicitBlock.note(r.to, be.unsynced && be.status == wire.StatusIdle)
		be.unsynced = !endsWithReady(r.to)
		if be.replies.push(r); r.use == Relay {
			be.relayed = be.Next()
		}
	}
}

// unanswered takes back what was assumed of a message that has failed or was skipped.
func (be *Backend) unanswered(r reply) {
	switch {
	case r.to == wire.Parse && r.prepared == nil:
		be.unnamed = nil
	case r.to == wire.Parse:
		be.prepared.remove(r.prepared)
	case r.to == wire.Close && r.prepared != nil:
		be.prepared.unwanted = append(be.prepared.unwanted, r.prepared)
	}
}

// Forward sends a client's message as it is, and relays the answer.
func (be *Backend) Forward(m wire.Message) {
	be.conn.Write(m)
	be.expect(reply{to: m.Kind(), use: Relay})
}

// HoldCompletion leaves the CommandComplete of the client's Execute pending, as that of a Query is, so that an error of
// the next statement takes its place. It reports false unless that Execute is the last message.
func (be *Backend) HoldCompletion() bool {
	if !be.Busy() {
		return false
	}
	last := &be.replies.items[len(be.replies.items)-1]
	last.held = last.to == wire.Execute && last.use == Relay
	return last.held
}

// Query sends statements by the simple protocol.
func Query[T wire.Text](be *Backend, sql T, use Use) {
	sendQuery(be, sql, reply{to: wire.Query, use: use})
}

func sendQuery[T wire.Text](be *Backend, sql T, r reply) {
	be.conn.SetOut(wire.AppendTextMessage(be.conn.Out(wire.HeaderSize+len(sql)+1), wire.Query, sql))
	be.expect(r)
	be.unnamed = nil // a Query drops it
}

func (be *Backend) sendEmpty(kind byte) {
	be.conn.SetOut(wire.AppendHeader(be.conn.Out(wire.HeaderSize), kind, 0))
}

// sendReference sends a Describe or a Close.
func (be *Backend) sendReference(of byte, name string, r reply) {
	be.conn.SetOut(wire.AppendReference(be.conn.Out(32+len(name)), r.to, of, name))
	be.expect(r)
}

// Sync sends a Sync.
func (be *Backend) Sync() {
	if be.implicitBlock.mayBeOpen {
		be.resumeImplicitBlock()
	}
	be.sendEmpty(wire.Sync)
	be.expect(reply{to: wire.Sync, use: Discard})
}

// KeepAlive restarts the server's idle timers, if it may be waiting for a query. The answer is not among those that it
// owes, so the session's user does not notice.
func (be *Backend) KeepAlive() {
	finished := !be.Busy() || be.paused // the server may have sent all of a paused cursor's rows
	needsSync := be.unsynced || be.skipping || be.implicitBlock.mayBeOpen
	if be.lost != nil || !finished || needsSync || be.copying ||
		be.pings > 0 && be.pingedAt != be.Next() {
		return
	}
	be.sendEmpty(wire.Sync)
	be.pings, be.pingedAt = be.pings+1, be.Next()
}

// Submit sends Sync if extended messages lack one, so that the server answers them.
func (be *Backend) Submit() {
	if be.unsynced && !be.copying {
		be.Sync()
	}
}

// Flush has the server answer extended messages without ending an implicit transaction.
func (be *Backend) Flush() {
	if be.Busy() && be.unsynced && be.flushed != be.Next() {
		be.sendEmpty(wire.Flush)
		be.flushed = be.Next()
	}
}

// Bind binds a statement that the session has under this name. arguments are all that follows the names in a Bind.
func (be *Backend) Bind(portal []byte, name string, arguments []byte, use Use) {
	be.conn.SetOut(wire.AppendBind(be.conn.Out(16+len(portal)+len(name)+len(arguments)), portal, name, arguments))
	be.expect(reply{to: wire.Bind, use: use})
}

// Validate has the server check the unnamed statement and the client's rights, without running it.
func (be *Backend) Validate() {
	be.Bind([]byte(ownPortal), "", wire.NoArguments, Discard)
	be.CloseOwnPortal()
}

// DescribeStatement asks for the parameters and the columns of a statement that the session has under this name.
func (be *Backend) DescribeStatement(name string, use Use) {
	be.sendReference(wire.OfStatement, name, reply{to: wire.Describe, use: use})
}

// ClosePortal closes a portal of the client, which is not told.
func (be *Backend) ClosePortal(name string) {
	be.sendReference(wire.OfPortal, name, reply{to: wire.Close, use: Discard})
}

// CloseOwnPortal closes the portal of Run, which a statement that has failed leaves open.
func (be *Backend) CloseOwnPortal() {
	be.sendReference(wire.OfPortal, ownPortal, reply{to: wire.Close, use: Discard})
}

// Run sends one of the sidecar's own statements, without Sync: if it fails, the server skips what follows.
func (be *Backend) Run(st *wire.Statement, arguments []byte, use Use) {
	be.run(st, arguments, reply{to: wire.Execute, use: use})
}

// Ask is Run for a statement whose rows are wanted later. Parameters and results are binary.
func (be *Backend) Ask(st *wire.Statement, values ...[]byte) *Answer {
	a := &Answer{}
	be.run(st, wire.BinaryArguments(values...), reply{to: wire.Execute, use: Collect, answer: a})
	return a
}

// AskToVerify is Ask for a statement that is a check too, as with Verify.
func (be *Backend) AskToVerify(st *wire.Statement, values ...[]byte) *Answer {
	a := &Answer{}
	be.run(st, wire.BinaryArguments(values...), reply{to: wire.Execute, use: Verify, answer: a})
	return a
}

func (be *Backend) run(st *wire.Statement, arguments []byte, execute reply) {
	name := be.nameOf(st, st.Types)
	out := wire.AppendBind(be.conn.Out(128+len(arguments)), ownPortal, name, arguments)
	be.conn.SetOut(wire.AppendExecute(out, ownPortal, 0))
	be.expect(reply{to: wire.Bind, use: Discard})
	be.expect(execute)
	be.CloseOwnPortal()
}

// SendCopyData sends the body of a CopyData.
func (be *Backend) SendCopyData(data []byte) {
	be.conn.SetOut(wire.AppendHeader(be.conn.Out(wire.HeaderSize), wire.CopyData, len(data)))
	be.conn.Write(data)
}

// ForwardCopy sends a client's CopyData, CopyDone or CopyFail.
func (be *Backend) ForwardCopy(m wire.Message) {
	if m.Kind() == wire.CopyData {
		be.conn.WriteThrough(m)
		return
	}
	be.conn.Write(m)
	be.copying = false
}

// EndCopy sends CopyDone, or CopyFail if the data is not complete. A server whose COPY has failed ignores both.
func (be *Backend) EndCopy(complete bool) {
	if be.copying = false; complete {
		be.sendEmpty(wire.CopyDone)
	} else {
		be.conn.SetOut(wire.AppendTextMessage(be.conn.Out(64), wire.CopyFail, "the sidecar has ended the copy"))
	}
}
