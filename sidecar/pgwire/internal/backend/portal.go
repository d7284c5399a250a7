package backend

import (
	"cmp"
	"strconv"

	"ringside/internal/sql/exec"
	"ringside/internal/sql/wire"
)

// portal connects the answer to a request with its cursor. It implements exec.Source.
type portal struct {
	be     *Backend
	name   string // empty if there is none to close
	number uint64
	cursor *exec.Cursor // nil: the client gets the rows
	nested []nestedColumn
}

func (be *Backend) newPortal(name string, fetch int) *portal {
	p := &portal{be: be, name: name, number: be.portals}
	p.cursor = exec.NewCursor(be.shard, p, fetch)
	return p
}

// Send sends a request, without Sync. It waits only if it has to read the shard's types.
func (be *Backend) Send(r exec.Request) (*exec.Cursor, error) {
	types, err := be.types.on(be, r.Statement.Types)
	if err != nil {
		return nil, err
	}
	be.portals++
	p := be.newPortal(cmp.Or(r.Portal, ownPortal+"_"+strconv.FormatUint(be.portals, 10)), r.Fetch)
	be.Bind([]byte(p.name), be.nameOf(r.Statement, types), r.Arguments, Discard)
	be.sendReference(wire.OfPortal, p.name, reply{to: wire.Describe, use: stream, portal: p})
	if r.Bound != nil {
		r.Bound()
	}
	if !r.Paused {
		p.sendExecute(r.Fetch)
	}
	return p.cursor, nil
}

// Open is Run for a statement whose few rows an operator wants.
func (be *Backend) Open(st *wire.Statement, arguments []byte) *exec.Cursor {
	p := be.newPortal("", 0)
	be.run(st, arguments, reply{to: wire.Execute, use: stream, portal: p})
	return p.cursor
}

// SendQuery sends statements by the simple protocol, which needs no Sync after the data or the failure of a COPY.
func (be *Backend) SendQuery(sql string) *exec.Cursor {
	be.Submit()
	p := be.newPortal("", 0)
	sendQuery(be, sql, reply{to: wire.Query, use: stream, portal: p})
	return p.cursor
}

// Describe asks for the parameters and the columns of a statement of the sidecar's own, whose types are the session's.
// The cursor has them once the session is awaited.
func (be *Backend) Describe(st *wire.Statement) *exec.Cursor {
	return be.DescribeNamed(be.nameOf(st, st.Types))
}

// DescribeNamed is Describe for a statement that the session has under this name.
func (be *Backend) DescribeNamed(name string) *exec.Cursor {
	p := be.newPortal("", 0)
	be.sendReference(wire.OfStatement, name, reply{to: wire.Describe, use: stream, portal: p})
	return p.cursor
}

// ForgetPortals follows the end of a transaction. Closing one of its cursors sends nothing from then on.
func (be *Backend) ForgetPortals() {
	be.closed = be.portals
	be.memory.releaseAll()
}

func (p *portal) Execute(rows int) {
	p.sendExecute(rows)
	p.be.Sync()
}

func (p *portal) sendExecute(rows int) {
	be := p.be
	be.conn.SetOut(wire.AppendExecute(be.conn.Out(64), p.name, rows))
	be.expect(reply{to: wire.Execute, use: stream, portal: p})
	if rows == 0 {
		p.sendClose()
	}
}

func (p *portal) Close() {
	p.be.memory.release(p)
	if p.name != "" && p.number > p.be.closed {
		p.sendClose()
		p.be.Sync()
	}
}

func (p *portal) sendClose() {
	p.be.sendReference(wire.OfPortal, p.name, reply{to: wire.Close, use: Discard})
	p.name = ""
}

func (p *portal) Resume() { p.be.unpause() }

func (p *portal) Running() bool { return p.be.Busy() && p.be.cancels == 0 && !p.be.stopping }

func (p *portal) Cancel() {
	p.be.stopping = true
	p.be.stopIfDue()
}

// SpareSent keeps a cursor's Cancel from the messages that have been sent so far. It follows a savepoint, since a
// CancelRequest hits whatever the server is running:
//
//  1. The sidecar sends a shard RELEASE of the last statement's savepoint, a new savepoint, and a part.
//  2. Another shard fails its part, and the sidecar cancels this one. The server is late, so the RELEASE fails.
//  3. ROLLBACK TO finds the last statement's savepoint, and undoes that statement too.
func (be *Backend) SpareSent() {
	be.Flush()
	be.spared = be.Next()
}

// stopIfDue sends the CancelRequest for which a cursor has asked, once it can hit nothing that is spared.
func (be *Backend) stopIfDue() {
	if !be.stopping || be.Answering() < be.spared {
		return
	}
	if be.stopping = false; be.Busy() && (!be.Failed() || be.failure.imposed) {
		be.Cancel(func() {})
	}
}

// take is given each message of the answer.
func (p *portal) take(m wire.Message) {
	be := p.be
	be.copying = be.copying || m.Kind() == wire.CopyIn
	if full := p.cursor.Take(m); full && !be.awaited {
		be.paused = true
		be.conn.PauseRead()
	}
}

func (be *Backend) unpause() {
	if be.paused {
		be.paused = false
		be.ResumeRead()
	}
}
