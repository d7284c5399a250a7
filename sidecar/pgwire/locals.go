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

// maxRecalledStatements bounds the statements of a Query that a localSetter answers.
const maxRecalledStatements = 64

// localSetter answers SET, RESET, SHOW and set_config for one worker, so that a request whose reads all hit takes no
// session. Like resultRead it consumes no message and writes none until it has the answer.
type localSetter struct{ w *worker }

// settingFormOf returns nil unless a statement does nothing but set or show settings.
func settingFormOf(st *exec.Statement) *plan.SettingForm {
	if st.Plan == nil {
		return nil
	}
	return cmp.Or(st.Plan.Locals, st.Plan.Session)
}

// applies reports whether a statement is worth a look.
func (l localSetter) applies(st *exec.Statement) bool {
	c := l.w.c
	switch {
	case settingFormOf(st) == nil || !l.w.results.ready():
		return false
	case st.Plan.Locals != nil:
		return c.InBlock()
	}
	return c.MayRecall() && isPlainText(st.SQL) && c.portals.unnamed.served == nil
}

// give makes a statement take effect without the client's taking a session, and returns the values of its result. It
// returns nil if a server has to run it.
func (l localSetter) give(st *exec.Statement, params *bind.Params, arguments []byte) (shown []string, err error) {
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

// recall is txn.Client.Recall, unless set_config may be a user's function.
func (l localSetter) recall(params *bind.Params, statements ...*exec.Statement) ([][]string, error) {
	calls := func(st *exec.Statement) bool { return st.Plan.Calls("set_config") }
	if slices.ContainsFunc(statements, calls) && !l.w.results.read.KnowsSetConfig(l.w.c.Client) {
		return nil, nil
	}
	return l.w.c.Recall(params, statements...)
}

// holdBack returns the values of the statement's settings, if it has held the statement back. Otherwise it leaves the
// settings to the batch, for the statement's way to a session.
func (l localSetter) holdBack(st *exec.Statement, params *bind.Params, arguments []byte) (shown []string, err error) {
	w := l.w
	locals := w.c.LocalsOf(st, params)
	if locals != nil && w.c.MayAsk() { // also for the reads' profile, which no client with a session can ask for
		shown, err = w.results.read.Foresee(w.c.Client, locals)
	}
	if shown == nil || !w.c.MayHoldBack(st, arguments, locals) {
		w.Locals = locals
		return nil, err
	}
	w.c.HoldBack(st, arguments, locals)
	w.record.last().Route = sqlstats.Control
	return shown, nil
}

// query answers a statement of a Query, or the Execute of SET or RESET.
func (l localSetter) query(st *exec.Statement) (served bool, err error) {
	w := l.w
	endsBatch := !w.Block && (w.Synced || w.Last)
	if st.Plan.Session != nil && !endsBatch { // an error later in the batch would take it back
		return false, nil
	}
	shown, err := l.give(st, &txn.NoParams, wire.NoArguments)
	if shown == nil {
		return false, err
	}
	if st.Is(plan.Query) { // worker.control has counted any other
		w.e.counts.Queries++
	}
	l.writeAnswer(st, shown)
	return true, nil
}

var errOtherStatement = errors.New("the Query does more than set or show the session's settings")

// queryAll answers a Query of several statements, if all of them set or show settings of the session.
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
		return false, nil // the caller meets any other error again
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

// writeAnswer writes all that a server says to a statement of a Query.
func (l localSetter) writeAnswer(st *exec.Statement, shown []string) {
	if st.Is(plan.Set) {
		l.w.Out.WriteComplete(st.Plan.Tag)
		return
	}
	form := settingFormOf(st)
	l.w.Out.Write(textColumns(form.Columns, nil))
	l.writeRows(form, shown, 0)
}

// describe returns a server's description of SHOW or of a call of set_config, or nil.
func (l localSetter) describe(st *exec.Statement) ([]byte, error) {
	form := settingFormOf(st)
	types, usual := form.ParameterTypes(st.Types)
	if !usual || !isPlainText(st.SQL) {
		return nil, nil
	}
	if form.Shows { // a server refuses the Parse if it has no such setting
		if shown, err := l.recall(&txn.NoParams, st); shown == nil {
			return nil, err
		}
	} else if !l.w.results.read.KnowsSetConfig(l.w.c.Client) {
		return nil, nil
	}
	params := wire.AppendMessage(nil, &pgproto3.ParameterDescription{ParameterOIDs: types})
	return append(params, textColumns(form.Columns, nil)...), nil
}

// isPlainText reports whether a server's scanner can object to no character of a text, in any encoding.
func isPlainText(sql []byte) bool {
	return !bytes.ContainsFunc(sql, func(r rune) bool { return r == '\\' || r > '~' })
}

// execute answers the Bind m of SHOW or of a call of set_config, and the rest of its batch.
func (l localSetter) execute(st *exec.Statement, m wire.Message) (served bool, err error) {
	w, b := l.w, &l.w.binding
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
	shown, err := l.give(st, &b.Params, b.Arguments)
	if shown == nil {
		return false, err
	}
	w.e.counts.Queries++
	w.record.execute(st, int(end.limit), false)
	if w.c.InBlock() { // otherwise the Sync ends it
		w.c.portals.set(nil, portal{statement: st, exhausted: bytes.Clone(b.Arguments), executed: true})
	}
	w.in.read += end.offset
	w.Out.WriteEmpty(wire.BindComplete)
	if end.describes {
		w.Out.Write(textColumns(columns, b.ResultFormats))
	}
	l.writeRows(form, shown, int(end.limit))
	return true, nil
}

// fitsFormats reports whether a server takes the formats of a Bind for so many values.
func fitsFormats(formats []int16, values int) bool {
	unknown := func(format int16) bool { return format != 0 && format != wire.BinaryFormat }
	return (len(formats) <= 1 || len(formats) == values) && !slices.ContainsFunc(formats, unknown)
}

// writeRows writes the whole result of SHOW or set_config, which limit allows. Text has the same bytes in both formats.
func (l localSetter) writeRows(form *plan.SettingForm, shown []string, limit int) {
	for row := range slices.Chunk(shown, len(form.Columns)) {
		values := make([][]byte, len(row))
		for i, value := range row {
			values[i] = append([]byte{}, value...) // nil would be NULL
		}
		l.w.Out.Write(wire.AppendRow(nil, values))
	}
	if rows := len(shown) / len(form.Columns); rows == limit {
		l.w.Out.WriteEmpty(wire.PortalSuspended)
	} else {
		l.w.Out.WriteComplete(rowsTag(form, rows))
	}
}

// rowsTag returns the tag of an execution that has given so many rows. form is nil for any other SELECT.
func rowsTag(form *plan.SettingForm, rows int) string {
	if form != nil && form.Shows {
		return "SHOW"
	}
	return fmt.Sprint("SELECT ", rows)
}

// textColumns returns the RowDescription of computed columns of the type text. formats are those of a Bind.
func textColumns(names []string, formats []int16) wire.Message {
	var columns []pgproto3.FieldDescription
	for i, name := range names {
		column := pgproto3.FieldDescription{Name: []byte(name), DataTypeOID: wire.OIDText, DataTypeSize: -1, TypeModifier: -1}
		if len(formats) > 0 {
			column.Format = formats[min(i, len(formats)-1)]
		}
		columns = append(columns, column)
	}
	return wire.AppendMessage(nil, &pgproto3.RowDescription{Fields: columns})
}
