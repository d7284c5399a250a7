package backend

import (
	"time"

	"ringside/internal/sql/wire"
)

// This file counts the rows that the sidecar buffers against max_memory. A row's header has its size, so the session
// reserves the memory before it reads the row.

const (
	// freeRows is how many bytes of an answer need no reservation. A cursor that streams small rows stays below it.
	freeRows = 512 << 10
	// copiesOfRow is how often a row may be in memory at once: as it arrives, in its cursor, without its sort keys, and
	// in the client's output.
	copiesOfRow = 4
	// copiesOfUnread is that for the earlier rows of a cursor, whose buffer is copied when it grows.
	copiesOfUnread = 2
	memoryPoll     = 10 * time.Millisecond
)

// Memory is what a Backend needs of its client's *memory.Account.
type Memory interface {
	Grow(bytes int, waited time.Duration) (granted bool, err error)
	Shrink(bytes int)
}

// rowMemory is what a session has reserved for its client.
type rowMemory struct {
	account  Memory
	reserved map[*portal]int // the most that each has needed
	waits    bool            // the session is paused until a row fits
}

// reserve reports whether p has so many bytes now.
func (m *rowMemory) reserve(p *portal, bytes int, waited time.Duration) (granted bool, err error) {
	more := bytes - m.reserved[p]
	if more <= 0 {
		return true, nil
	}
	granted, err = m.account.Grow(more, waited)
	if !granted {
		return false, err
	}
	if m.reserved == nil {
		m.reserved = map[*portal]int{}
	}
	m.reserved[p] = bytes
	return true, nil
}

func (m *rowMemory) release(p *portal) {
	if bytes := m.reserved[p]; bytes > 0 {
		delete(m.reserved, p)
		m.account.Shrink(bytes)
	}
}

func (m *rowMemory) releaseAll() {
	for p := range m.reserved {
		m.release(p)
	}
}

// ChargeTo follows Lend for a client that runs statements.
func (be *Backend) ChargeTo(account Memory) { be.memory.account = account }

func isRow(kind byte) bool { return kind == wire.DataRow || kind == wire.CopyData }

// dropsRows reports whether nobody wants the rows of a reply.
func (r *reply) dropsRows() bool { return r.use == stream && r.portal.cursor.Ignored() }

// admitRow reports whether the session may go on with a row of the oldest reply. If not, the session has ended, or is
// paused and will be given the row again.
func (be *Backend) admitRow(size int) bool {
	if be.memory.waits {
		be.conn.PauseRead()
		return false
	}
	if be.settleRow(size, 0) {
		return be.lost == nil
	}
	be.memory.waits = true
	be.conn.PauseRead()
	be.pollMemory(size, be.runner.Now())
	return false
}

func (be *Backend) pollMemory(size int, since time.Time) {
	be.runner.AfterFunc(memoryPoll, func() {
		if be.lost == nil && !be.settleRow(size, be.runner.Now().Sub(since)) {
			be.pollMemory(size, since)
			return
		}
		be.memory.waits = false
		be.ResumeRead()
		be.wakeClient()
	})
}

// settleRow reserves the memory of a row or fails its statement. It reports false if the row has to wait.
func (be *Backend) settleRow(size int, waited time.Duration) bool {
	owed := be.replies.first()
	p, unread := owed.portal, 0
	if p == nil || owed.unchanged() || owed.dropsRows() {
		return true
	}
	if p.cursor != nil {
		unread = p.cursor.Unread()
	}
	if unread+size <= freeRows {
		return true
	}
	granted, err := be.memory.reserve(p, copiesOfUnread*unread+copiesOfRow*size, waited)
	switch {
	case err == nil:
		return granted
	case p.cursor != nil:
		p.cursor.Ignore()
		be.Fail(err)
	default: // the server would go on with what the client has sent behind the statement, and may have committed
		be.Abort(err)
	}
	return true
}
