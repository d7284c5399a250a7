package exec

import (
	"context"
	"encoding/binary"
	"strings"
	"time"

	"ringside/internal/sql/plan/scatter"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
)

var (
	viewStatement = wire.Own(`select pg_catalog.pg_get_viewdef(
	pg_catalog.format('%I.%I', $1::pg_catalog.text, $2::pg_catalog.text)::pg_catalog.regclass)`)
	nowStatement           = wire.Own("select pg_catalog.now()")
	statementTimeStatement = wire.Own("select pg_catalog.statement_timestamp()")
)

// planScatter has a statement planned off the loop. The planner's questions go to the client's session on the home
// shard, which knows what the transaction has defined, and prints names for the client's search path.
func (x *Execution) planScatter(sql string, confine func(key, vnode string) string) (planned *scatter.Plan, err error) {
	if x.dialect.Backslashes && strings.Contains(sql, `\`) {
		return nil, sqlerr.Refuse(sqlerr.NotSupported, "Set standard_conforming_strings to on, or pass the text as a parameter.",
			"the statement needs several shards, and has backslashes while standard_conforming_strings is off")
	}
	in := scatter.Input{
		SQL: sql, Schema: x.schema, Path: x.dialect.SearchPath, Confine: confine,
		View: func(schema, name string) (string, error) {
			value, err := x.ask(viewStatement, []byte(schema), []byte(name))
			return string(value), err
		},
		Now:           func() (string, error) { return x.askTime(nowStatement) },
		StatementTime: func() (string, error) { return x.askTime(statementTimeStatement) },
		Describe: func(sql string) (types []uint32, err error) {
			var columns []wire.Column
			if !x.Task.OnLoop(func() { columns, err = x.describeSelect(sql, x.arguments) }) {
				return nil, sqlerr.ErrStopped
			}
			for _, c := range columns {
				types = append(types, c.OID)
			}
			return types, err
		},
	}
	x.Task.Offload(func(context.Context) { planned, err = scatter.New(in) })
	if err != nil {
		return nil, ofRewritten(err, false)
	}
	return planned, x.Task.Interrupted()
}

// ask is called off the loop. It returns the one value of a statement, in binary.
func (x *Execution) ask(st *wire.Statement, values ...[]byte) (value []byte, err error) {
	if !x.Task.OnLoop(func() {
		var rows [][][]byte
		if rows, err = x.Sessions.Fetch(x.home, st, values...); err == nil {
			value = rows[0][0]
		}
	}) {
		return nil, sqlerr.ErrStopped
	}
	return value, err
}

func (x *Execution) askTime(st *wire.Statement) (string, error) {
	value, err := x.ask(st)
	if err != nil {
		return "", err
	}
	return timestampConstant(value), nil
}

// describeSelect returns the columns that a statement has on the home shard.
func (x *Execution) describeSelect(sql string, a wire.Arguments) ([]wire.Column, error) {
	c := x.home.Describe(&wire.Statement{SQL: []byte(sql), Types: a.Types})
	err := x.Sessions.Settle(x.home)
	return c.columns, err
}

// timestampConstant returns SQL for a binary timestamptz that means the same under any settings.
func timestampConstant(value []byte) string {
	const epoch = 946_684_800 // the year 2000, in Unix time
	at := time.UnixMicro(epoch*1e6 + int64(binary.BigEndian.Uint64(value))).UTC()
	return "'" + at.Format("2006-01-02 15:04:05.000000") + "+00'::pg_catalog.timestamptz"
}
