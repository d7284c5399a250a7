package pgwire

import (
	"context"
	"encoding/binary"
	"strings"
	"time"

	"ringside/internal/sql/plan/scatter"
)

var (
	viewStatement = ownStatement(`select pg_catalog.pg_get_viewdef(
	pg_catalog.format('%I.%I', $1::pg_catalog.text, $2::pg_catalog.text)::pg_catalog.regclass)`)
	nowStatement           = ownStatement("select pg_catalog.now()")
	statementTimeStatement = ownStatement("select pg_catalog.statement_timestamp()")
)

// planScatter has a statement planned off the loop. The planner's questions go to the client's session on the home
// shard, which knows what the transaction has defined, and prints names for the client's search path.
func (x *execution) planScatter(sql string, confine func(key, vnode string) string) (plan *scatter.Plan, err error) {
	w := x.worker()
	if w.c.dialect.backslashes && strings.Contains(sql, `\`) {
		return nil, refuse(stateNotSupported, "Set standard_conforming_strings to on, or pass the text as a parameter.",
			"the statement needs several shards, and has backslashes while standard_conforming_strings is off")
	}
	in := scatter.Input{
		SQL: sql, Schema: x.schema, Path: x.path, Confine: confine,
		View: func(schema, name string) (string, error) {
			value, err := x.ask(viewStatement, []byte(schema), []byte(name))
			return string(value), err
		},
		Now:           func() (string, error) { return x.askTime(nowStatement) },
		StatementTime: func() (string, error) { return x.askTime(statementTimeStatement) },
		Describe: func(sql string) (types []uint32, err error) {
			var columns []column
			if !w.onLoop(func() { columns, err = x.describeSelect(sql, x.arguments) }) {
				return nil, errStopped
			}
			for _, c := range columns {
				types = append(types, c.oid)
			}
			return types, err
		},
	}
	w.offload(func(context.Context) { plan, err = scatter.New(in) })
	if err != nil {
		return nil, ofRewritten(err, false)
	}
	return plan, w.interrupted()
}

// ask is called off the loop. It returns the one value of a statement, in binary.
func (x *execution) ask(st *statement, values ...[]byte) (value []byte, err error) {
	w := x.worker()
	if !w.onLoop(func() {
		var rows [][][]byte
		if rows, err = w.fetch(x.home, st, values...); err == nil {
			value = rows[0][0]
		}
	}) {
		return nil, errStopped
	}
	return value, err
}

func (x *execution) askTime(st *statement) (string, error) {
	value, err := x.ask(st)
	if err != nil {
		return "", err
	}
	return timestampConstant(value), nil
}

// describeSelect returns the columns that a statement has on the home shard.
func (x *execution) describeSelect(sql string, a arguments) ([]column, error) {
	x.home.parseUnnamed(&statement{sql: []byte(sql), types: a.types}, discard)
	c := x.home.describe("")
	err := x.worker().settle(x.home)
	return c.columns, err
}

// timestampConstant returns SQL for a binary timestamptz that means the same under any settings.
func timestampConstant(value []byte) string {
	const epoch = 946_684_800 // the year 2000, in Unix time
	at := time.UnixMicro(epoch*1e6 + int64(binary.BigEndian.Uint64(value))).UTC()
	return "'" + at.Format("2006-01-02 15:04:05.000000") + "+00'::pg_catalog.timestamptz"
}
