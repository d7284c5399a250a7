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
	uniqueViolation = "23505"
	// maxAside bounds the answer that a caughtInsert holds: one row, and the notices of triggers.
	maxAside = 32 << 20
)

// caughtInsert runs a syntax.CaughtInsert without its function. That would run on one shard, where it could neither
// route the row nor catch a violation on another shard. The INSERT runs like a client's own instead, and a savepoint
// does what the EXCEPTION block does.
type caughtInsert struct {
	w *worker
	syntax.CaughtInsert
}

// serveCaughtInsert reports false unless a Query has that form, and writes a sharded or reference table in a
// transaction block. It overwrites w.current, which is the Query's first statement.
func serveCaughtInsert(w *worker, sql []byte) (served bool, err error) {
	c := w.c
	hint := w.current.Scanned.Hint
	if c.Status() != wire.StatusOpen || hint.Shard != nil || hint.Key != nil || len(w.e.deps.Topology.Current().Shards) == 1 {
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

// run gives the client the answers to its three statements.
func (x caughtInsert) run() error {
	out := &x.w.Out
	if _, err := x.aside("savepoint ringside_caught"); err != nil {
		return err
	}
	out.WriteComplete("CREATE FUNCTION")
	if _, err := x.w.Router().Analyze([]byte(x.Insert), &x.w.current); err != nil {
		return err
	}
	x.w.record.execute(&x.w.current, 0, false) // the statistics have the Query as its INSERT
	empty, err := x.aside(x.Columns)
	if err != nil {
		return err
	}
	description := empty.last(wire.RowDescription)
	out.Write(description)
	row, err := x.insert(len(wire.ColumnsOf(description)))
	if err == nil {
		_, err = x.aside("release ringside_caught")
	}
	if err != nil {
		return err
	}
	out.Write(row)
	out.WriteComplete("SELECT 1")
	out.PendComplete("DROP FUNCTION")
	return nil
}

// insert returns the function's result.
func (x caughtInsert) insert(columns int) (row wire.Message, err error) {
	values := make([][]byte, columns)
	inserted, err := x.aside(x.Insert)
	if err == nil {
		if row = inserted.last(wire.DataRow); row == nil { // ON CONFLICT or a trigger has skipped it
			row = wire.AppendRow(nil, values)
		}
		return row, nil
	}
	if sqlerr.ForClient(err).Code != uniqueViolation {
		return nil, err
	}
	// The batch ends a failed statement as if the client got the error.
	x.w.Unmark()
	_, err = x.w.Rewind(err)
	violation := sqlerr.ForClient(err)
	if violation.Code != uniqueViolation {
		return nil, err
	}
	x.divert(&heldAnswer{}, func() { x.w.Fail(err) })
	_, err = x.aside("rollback to ringside_caught")
	values[columns-1] = append([]byte{}, violation.Detail...)
	return wire.AppendRow(nil, values), err
}

// aside runs a statement and returns its answer, of which the client gets only the notices.
func (x caughtInsert) aside(sql string) (answer *heldAnswer, err error) {
	w := x.w
	if _, err := w.Router().Analyze([]byte(sql), &w.current); err != nil {
		return nil, err
	}
	answer = &heldAnswer{}
	x.divert(answer, func() {
		if err = w.runSimple(&w.current); err == nil {
			err = w.drain()
		} else if s := w.c.Session(); s != nil {
			err = cmp.Or(s.Settle(), err) // what it still owes is no answer for the client either
		}
	})
	if answer.tooLong {
		return nil, sqlerr.Refuse(sqlerr.NotSupported, "Send a plain INSERT.",
			"an INSERT in a temporary function cannot return more than %d MiB", maxAside>>20)
	}
	for m := range answer.all {
		if m.Kind() == wire.Notice {
			w.Out.Write(m)
		}
	}
	if err == nil {
		err = w.c.Memory.Reserve(memory.Rows, 2*len(answer.messages)) // here, and in the client's output
	}
	return answer, err
}

// divert has what do writes for the client go to answer.
func (x caughtInsert) divert(answer *heldAnswer, do func()) {
	out := &x.w.Out
	defer func(clients wire.Output) { *out = clients }(*out)
	*out = wire.Output{}
	out.Reset(answer, new(uint64))
	do()
	out.Release()
}

// heldAnswer collects the messages that were meant for the client.
type heldAnswer struct {
	messages []byte
	tooLong  bool
}

// Write implements wire.Writer.
func (a *heldAnswer) Write(p []byte) {
	if a.tooLong = a.tooLong || len(a.messages)+len(p) > maxAside; !a.tooLong {
		a.messages = append(a.messages, p...)
	}
}

// all yields the whole messages. The last one is a part if its session was lost.
func (a *heldAnswer) all(yield func(wire.Message) bool) {
	for rest := a.messages; len(rest) >= wire.HeaderSize && wire.Size(rest) <= len(rest); rest = rest[wire.Size(rest):] {
		if !yield(rest[:wire.Size(rest)]) {
			return
		}
	}
}

// last returns the last message of a kind, or nil.
func (a *heldAnswer) last(kind byte) (found wire.Message) {
	for m := range a.all {
		if m.Kind() == kind {
			found = m
		}
	}
	return found
}
