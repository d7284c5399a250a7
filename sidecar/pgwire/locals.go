package pgwire

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/wire"
	"ringside/sidecar/internal/sqlstats"
	"ringside/sidecar/pgwire/internal/txn"
)

// maxRecalledStatements is the most statements that a Query may have for the sidecar to answer it without a session,
// when all of them set or show settings.
const maxRecalledStatements = 64

// localSetter answers SET, RESET, SHOW and set_config for the worker w without taking a session, so that a request
// whose reads all hit the cache needs none. It consumes no message and writes none until it has the answer.
type localSetter struct {
	// w is the worker whose statements are answered: the coroutine that reads the client's messages and answers them.
	w *worker
}

// settingFormOf returns which settings st sets or shows, and the columns of its result. It returns nil if st does
// anything else.
func settingFormOf(st *exec.Statement) *plan.SettingForm {
	if st.Plan == nil {
		return nil
	}
	return cmp.Or(st.Plan.Locals, st.Plan.Session)
}

// applies reports whether it is worth trying to answer st without a session. st must only set or show settings, and the
// result cache must be in use. A setting for the transaction also needs a transaction block. Any other such statement
// needs a client that has no session, and whose transaction has done nothing yet.
func (l localSetter) applies(st *exec.Statement) bool {
	c := l.w.c
	switch {
	case settingFormOf(st) == nil || !l.w.results.ready():
		return false
	case st.Plan.Locals != nil:
		return c.InBlock()
	}
	return c.MayRecall() && isSimpleASCII(st.SQL) && c.portals.unnamed.firstRows == nil
}

// takeEffect makes st, which sets or shows settings, take effect without giving the transaction a session, and returns
// the values of its result, row by row. It may borrow a pooled session for an answer that is not cached yet. shown is
// nil if the caller has to send st to a server. params are the decoded parameters of its Bind, and arguments the
// encoded ones.
func (l localSetter) takeEffect(st *exec.Statement, params *bind.Params, arguments []byte) (shown []string, err error) {
	if st.Plan.Locals != nil {
		return l.holdBack(st, params, arguments)
	}
	all, err := l.recall(params, st)
	if all == nil {
		return nil, err
	}
	l.w.record.last().Route = sqlstats.Control
	return all[0], nil
}

// recall applies statements that set or show the session's settings to the sidecar's record of those settings, by the
// cached answers that a server has given to such statements. It returns the result values of each statement. It returns
// nil if they have to run in the transaction's own session, as when set_config may be a user's function. If no answer
// is cached yet, recall first runs the statement in a pooled session, so it can wait and fail. params are
// the values of the statements' parameters.
func (l localSetter) recall(params *bind.Params, statements ...*exec.Statement) ([][]string, error) {
	calls := func(st *exec.Statement) bool { return st.Plan.Calls("set_config") }
	if slices.ContainsFunc(statements, calls) && !l.w.results.read.KnowsSetConfig(l.w.c.Client) {
		return nil, nil
	}
	return l.w.c.Recall(params, statements...)
}

// holdBack queues st, a SET LOCAL or its equivalent by set_config, to be sent when the transaction takes a session. It
// returns the values that a server would give those settings. If st cannot be queued, holdBack returns nil, and notes
// in the worker's Locals which settings st will make when the caller sends it, if those are certain. params are the
// decoded parameters of its Bind, and arguments the encoded ones.
func (l localSetter) holdBack(st *exec.Statement, params *bind.Params, arguments []byte) (shown []string, err error) {
	w := l.w
	locals := w.c.LocalsOf(st, params)
	// PredictSetConfig is called even if st cannot be deferred. It also fetches the profile of settings that the later
	// reads need, which a client cannot ask for once it has a session.
	if locals != nil && w.c.MayAsk() {
		shown, err = w.results.read.PredictSetConfig(w.c.Client, locals)
	}
	if shown == nil || !w.c.MayHoldBack(st, arguments, locals) {
		w.Locals = locals
		return nil, err
	}
	w.c.HoldBack(st, arguments, locals)
	w.record.last().Route = sqlstats.Control
	return shown, nil
}

// query answers st, which sets or shows settings, without a session. st is a statement of a Query, or a SET or RESET at
// its Execute. served is false if a server has to run st.
func (l localSetter) query(st *exec.Statement) (served bool, err error) {
	w := l.w
	endsBatch := !w.MultiStatement && (w.Synced || w.SyncIsNext)
	// A setting of the session must end the batch, since a later error in the batch would take it back.
	if st.Plan.Session != nil && !endsBatch {
		return false, nil
	}
	shown, err := l.takeEffect(st, &txn.NoParams, wire.NoArguments)
	if shown == nil {
		return false, err
	}
	// worker.control has already counted a statement that is no query.
	if st.Is(plan.Query) {
		w.e.counts.Queries++
	}
	l.writeAnswer(st, shown)
	return true, nil
}

// errOtherStatement stops the scan of a Query in queryAll, at a statement that it cannot answer. No client sees it.
var errOtherStatement = errors.New("the Query does more than set or show the session's settings")

// queryAll answers a Query of several statements without a session, if all of them set or show settings of the session.
// Otherwise served is false, and none of them has taken effect.
func (l localSetter) queryAll(sql []byte) (served bool, err error) {
	w := l.w
	var all []*exec.Statement
	collect := func(st *exec.Statement) error {
		if !l.applies(st) || st.Plan.Session == nil || len(all) == maxRecalledStatements {
			return errOtherStatement
		}
		all = append(all, &exec.Statement{Statement: st.Statement, Scanned: st.Scanned.Clone(), Plan: st.Plan})
		return nil
	}
	if w.eachStatement(sql, collect) != nil {
		// An error other than errOtherStatement is not lost, since the caller analyzes the text again.
		return false, nil
	}
	shown, err := l.recall(&txn.NoParams, all...)
	if shown == nil {
		return false, err
	}
	w.c.portals.dropUnnamed()
	for i, st := range all {
		w.e.counts.Queries++
		w.record.execute(st, 0, false)
		w.record.last().Route = sqlstats.Control
		l.writeAnswer(st, shown[i])
	}
	return true, nil
}

// writeAnswer gives the client all that a server would answer to st in a Query: only the command tag for SET or RESET,
// and otherwise the columns and the rows that have the values shown.
func (l localSetter) writeAnswer(st *exec.Statement, shown []string) {
	if st.Is(plan.Set) {
		l.w.Out.WriteComplete(st.Plan.Tag)
		return
	}
	form := settingFormOf(st)
	l.w.Out.Write(textColumns(form.Columns, nil))
	l.writeRows(form, shown, 0)
}

// describe returns the ParameterDescription and RowDescription that a server would give for st, which is SHOW or a call
// of set_config. It returns nil if a server has to be asked.
func (l localSetter) describe(st *exec.Statement) ([]byte, error) {
	form := settingFormOf(st)
	types, usual := form.ParameterTypes(st.Types)
	if !usual || !isSimpleASCII(st.SQL) {
		return nil, nil
	}
	// A server refuses the Parse of SHOW if it has no such setting.
	if form.Shows {
		if shown, err := l.recall(&txn.NoParams, st); shown == nil {
			return nil, err
		}
	} else if !l.w.results.read.KnowsSetConfig(l.w.c.Client) {
		return nil, nil
	}
	params := wire.AppendMessage(nil, &pgproto3.ParameterDescription{ParameterOIDs: types})
	return append(params, textColumns(form.Columns, nil)...), nil
}

// isSimpleASCII reports whether sql has no backslash and no character above '~'. A server's scanner accepts the
// characters of such a text in any encoding.
func isSimpleASCII(sql []byte) bool {
	return !bytes.ContainsFunc(sql, func(r rune) bool { return r == '\\' || r > '~' })
}

// execute answers the Bind m of SHOW or of a call of set_config without a session, together with the Describe and
// Execute that come before Sync. It leaves the Sync unread. served is false if a server has to run st.
func (l localSetter) execute(st *exec.Statement, m wire.Message) (served bool, err error) {
	w := l.w
	b := &w.binding
	end, ok, err := w.in.peekBatchEnd(m, false, b)
	form := settingFormOf(st)
	columns := form.Columns
	if err != nil || !ok {
		return false, err
	}
	mayStopEarly := end.limit > 0 && !form.HasOneRow()
	wellFormed := fitsFormats(b.ResultFormats, len(columns)) && fitsFormats(b.Params.Formats, len(b.Params.Values))
	if mayStopEarly || !wellFormed {
		return false, nil
	}
	b.Params.Types = st.Types
	shown, err := l.takeEffect(st, &b.Params, b.Arguments)
	if shown == nil {
		return false, err
	}
	w.e.counts.Queries++
	w.record.execute(st, int(end.limit), false)
	// Outside a transaction block no portal is needed, since the Sync would end it.
	if w.c.InBlock() {
		w.c.portals.set(nil, portal{statement: st, servedArguments: bytes.Clone(b.Arguments), executed: true})
	}
	w.in.read += end.offset
	w.Out.WriteEmpty(wire.BindComplete)
	if end.describes {
		w.Out.Write(textColumns(columns, b.ResultFormats))
	}
	l.writeRows(form, shown, int(end.limit))
	return true, nil
}

// fitsFormats reports whether a server accepts the format codes of a Bind for that number of values.
func fitsFormats(formats []int16, values int) bool {
	unknown := func(format int16) bool { return format != 0 && format != wire.BinaryFormat }
	return (len(formats) <= 1 || len(formats) == values) && !slices.ContainsFunc(formats, unknown)
}

// writeRows gives the client the rows of SHOW or set_config, and the message that ends them. shown has the values, row
// by row. limit is the row limit of the Execute, or 0, and must allow all rows. The result formats do not matter, since
// text has the same bytes in both. form gives the statement's columns, and says whether it is a SHOW.
func (l localSetter) writeRows(form *plan.SettingForm, shown []string, limit int) {
	for row := range slices.Chunk(shown, len(form.Columns)) {
		values := make([][]byte, len(row))
		for i, value := range row {
			// The slice must not be nil, which would stand for NULL.
			values[i] = append([]byte{}, value...)
		}
		l.w.Out.Write(wire.AppendRow(nil, values))
	}
	if rows := len(shown) / len(form.Columns); rows == limit {
		l.w.Out.WriteEmpty(wire.PortalSuspended)
	} else {
		l.w.Out.WriteComplete(rowsTag(form, rows))
	}
}

// rowsTag returns the command tag of an execution that has returned that number of rows. form says which settings the
// statement sets or shows, and is nil for a SELECT that does not deal with settings.
func rowsTag(form *plan.SettingForm, rows int) string {
	if form != nil && form.Shows {
		return "SHOW"
	}
	return fmt.Sprint("SELECT ", rows)
}

// textColumns returns a RowDescription of computed columns of the type text, with these names. formats are the result
// formats of a Bind, or nil.
func textColumns(names []string, formats []int16) wire.Message {
	var columns []pgproto3.FieldDescription
	for i, name := range names {
		column := pgproto3.FieldDescription{
			Name: []byte(name), DataTypeOID: wire.OIDText, DataTypeSize: -1, TypeModifier: -1,
		}
		if len(formats) > 0 {
			column.Format = formats[min(i, len(formats)-1)]
		}
		columns = append(columns, column)
	}
	return wire.AppendMessage(nil, &pgproto3.RowDescription{Fields: columns})
}
