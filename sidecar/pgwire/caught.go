package pgwire

import (
	"cmp"

	"ringside/internal/sql/memory"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/syntax"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/txn"
)

const (
	// uniqueViolation is the SQLSTATE of a duplicate key.
	uniqueViolation = "23505"
	// maxHeldAnswer bounds the bytes of an answer that a caughtInsert holds back: one row, and the notices of triggers.
	maxHeldAnswer = 32 << 20
)

// caughtInsert runs a syntax.CaughtInsert: a Query that wraps an INSERT in a temporary function, to catch a unique
// violation. That function would run on one shard, where it could neither route the row nor catch a violation on
// another shard. So caughtInsert never creates it. The INSERT runs as if the client had sent it, and a savepoint does
// what the EXCEPTION block would.
type caughtInsert struct {
	// w is the worker that serves the Query: the coroutine that reads the client's messages and answers them.
	w *worker
	// CaughtInsert has the SQL that was extracted from a client's Query which wraps an INSERT in a temporary function,
	// to catch a unique violation. The sidecar creates no such function. It runs the INSERT under a savepoint, and a
	// second query that gives the columns of the answer.
	syntax.CaughtInsert
}

// serveCaughtInsert serves the Query sql if it wraps an INSERT in a temporary function to catch a unique violation, and
// writes a sharded or reference table in a transaction block. It runs the INSERT under a savepoint, without the
// function. served is false for any other Query, for one with a routing hint, and on a cluster with one shard.
// w.current must be the Query's first statement, and may be overwritten either way.
func serveCaughtInsert(w *worker, sql []byte) (served bool, err error) {
	c := w.c
	hint := w.current.Scanned.Hint
	choosesShard := hint.Shard != nil || hint.Key != nil
	if c.Status() != wire.StatusOpen || choosesShard || len(w.e.deps.Topology.Current().Shards) == 1 {
		return false, nil
	}
	form, ok := syntax.ReadCaughtInsert(sql, c.Dialect().Backslashes)
	if !ok {
		return false, nil
	}
	if err := c.Transaction().Usable(); err != nil {
		return true, err
	}
	if _, err := w.Router().Analyze([]byte(form.Insert), &w.current); err != nil {
		return true, err
	}
	if _, err := w.Router().Locate(&w.current, &txn.NoParams); err != nil {
		return true, err
	}
	if route := w.Router().Route(); !route.Sharded && route.Method != plan.Reference {
		return false, nil
	}
	w.Rewritten = true
	return true, caughtInsert{w, form}.run()
}

// run executes the INSERT that the client has wrapped in a temporary function, without creating that function. It gives
// the client the answers that a server would give to the Query's three statements: CREATE FUNCTION, SELECT and DROP
// FUNCTION.
func (x caughtInsert) run() error {
	out := &x.w.Out
	if _, err := x.runHidden("savepoint ringside_caught"); err != nil {
		return err
	}
	out.WriteComplete("CREATE FUNCTION")
	if _, err := x.w.Router().Analyze([]byte(x.Insert), &x.w.current); err != nil {
		return err
	}
	// The statistics count the whole Query as its INSERT.
	x.w.record.execute(&x.w.current, 0, false)
	empty, err := x.runHidden(x.Columns)
	if err != nil {
		return err
	}
	description := empty.last(wire.RowDescription)
	out.Write(description)
	row, err := x.insert(len(wire.ColumnsOf(description)))
	if err == nil {
		_, err = x.runHidden("release ringside_caught")
	}
	if err != nil {
		return err
	}
	out.Write(row)
	out.WriteComplete("SELECT 1")
	out.PendComplete("DROP FUNCTION")
	return nil
}

// insert runs the INSERT, and returns the DataRow that the client's temporary function around it would have returned.
// columns is the number of values in that row. After a unique violation insert forbids a retry of the Query, rolls back
// to the savepoint, and returns a row of NULLs with the error's detail in the last column.
func (x caughtInsert) insert(columns int) (row wire.Message, err error) {
	values := make([][]byte, columns)
	inserted, err := x.runHidden(x.Insert)
	if err == nil {
		// The INSERT returns no row if ON CONFLICT or a trigger has skipped it.
		if row = inserted.last(wire.DataRow); row == nil {
			row = wire.AppendRow(nil, values)
		}
		return row, nil
	}
	if sqlerr.ForClient(err).Code != uniqueViolation {
		return nil, err
	}
	// The batch cleans up after the failed statement as if the client got the error, but the error message is dropped.
	x.w.ForbidRetry()
	_, err = x.w.Rewind(err)
	violation := sqlerr.ForClient(err)
	if violation.Code != uniqueViolation {
		return nil, err
	}
	x.divert(&heldAnswer{}, func() { x.w.Fail(err) })
	_, err = x.runHidden("rollback to ringside_caught")
	values[columns-1] = append([]byte{}, violation.Detail...)
	return wire.AppendRow(nil, values), err
}

// runHidden runs the statement sql in the client's transaction, and returns its answer instead of relaying it. The
// client gets only the notices. runHidden overwrites w.current, and fails if the answer exceeds maxHeldAnswer.
func (x caughtInsert) runHidden(sql string) (answer *heldAnswer, err error) {
	w := x.w
	if _, err := w.Router().Analyze([]byte(sql), &w.current); err != nil {
		return nil, err
	}
	answer = &heldAnswer{}
	x.divert(answer, func() {
		if err = w.runSimple(&w.current); err == nil {
			err = w.drain()
		} else if s := w.c.Session(); s != nil {
			// The replies that the session still owes must not reach the client either.
			err = cmp.Or(s.Settle(), err)
		}
	})
	if answer.tooLong {
		return nil, sqlerr.Refuse(sqlerr.NotSupported, "Send a plain INSERT.",
			"an INSERT in a temporary function cannot return more than %d MiB", maxHeldAnswer>>20)
	}
	for m := range answer.all {
		if m.Kind() == wire.Notice {
			w.Out.Write(m)
		}
	}
	if err == nil {
		// The messages are in memory twice: in answer, and in the client's output.
		err = w.c.Memory.Reserve(memory.Rows, 2*len(answer.messages))
	}
	return answer, err
}

// divert calls do, and collects in answer all that do writes for the client, so that the client gets none of it.
func (x caughtInsert) divert(answer *heldAnswer, do func()) {
	out := &x.w.Out
	defer func(clients wire.Output) { *out = clients }(*out)
	*out = wire.Output{}
	out.Reset(answer, new(uint64))
	do()
	out.Release()
}

// heldAnswer collects messages that would otherwise go to the client.
type heldAnswer struct {
	// messages has the collected protocol messages, one after the other.
	messages []byte
	// tooLong is true if the messages have exceeded maxHeldAnswer, so that the later ones are missing.
	tooLong bool
}

// Write appends p to the messages, or sets tooLong if p does not fit. It implements wire.Writer.
func (a *heldAnswer) Write(p []byte) {
	if a.tooLong = a.tooLong || len(a.messages)+len(p) > maxHeldAnswer; !a.tooLong {
		a.messages = append(a.messages, p...)
	}
}

// all yields the collected messages in order. It leaves out an incomplete last message, which a lost session may leave.
func (a *heldAnswer) all(yield func(wire.Message) bool) {
	for rest := a.messages; len(rest) >= wire.HeaderSize && wire.Size(rest) <= len(rest); rest = rest[wire.Size(rest):] {
		if !yield(rest[:wire.Size(rest)]) {
			return
		}
	}
}

// last returns the last collected message of the type kind, or nil if there is none.
func (a *heldAnswer) last(kind byte) (found wire.Message) {
	for m := range a.all {
		if m.Kind() == kind {
			found = m
		}
	}
	return found
}
