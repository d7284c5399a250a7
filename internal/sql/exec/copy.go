package exec

import (
	"slices"
	"strconv"
	"strings"

	"ringside/internal/each"
	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan/copying"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
)

// copy runs a COPY that needs several shards: copyfrom.go and copyto.go.
func (x *Execution) copy() error {
	x.limit = 0 // the limit of an Execute is on DataRows
	if err := x.Sessions.Settle(x.home); err != nil {
		return err
	}
	st, err := copying.Parse(string(x.statement.SQL), copying.Session{
		Version: majorVersion(x.home.Parameter("server_version")), Encoding: x.home.Parameter("client_encoding"),
		Backslashes: x.dialect.Backslashes,
	})
	if err != nil {
		return err
	}
	if st.Table == "" {
		return x.copyTo(st, nil)
	}
	table, _ := x.schema.Lookup(x.dialect.SearchPath, st.Schema, st.Table)
	if table.Placement != bind.PlacedSharded || st.Schema == "" && x.home.HasTemporary(st.Table) {
		return sqlerr.Refuse(sqlerr.NotSupported, "Name a sharded table, with its schema.",
			"COPY cannot be spread over several shards: %s is not a sharded table", st.Name())
	}
	columns := st.Columns
	if columns == nil {
		if columns, err = x.copiedColumns(st); err != nil {
			return err
		}
	}
	if st.From {
		return x.copyFrom(st, table, columns)
	}
	if err := checkCopyTo(table.Relation, st.Columns); err != nil {
		return err
	}
	return x.copyTo(st, columns)
}

// majorVersion reads a server_version such as "18beta1" or "15.4 (Debian)".
func majorVersion(version string) int {
	rest := strings.TrimLeft(version, "0123456789")
	major, _ := strconv.Atoi(version[:len(version)-len(rest)]) // 0 is an old version
	return major
}

var copiedColumnsStatement = wire.Own(pgcatalog.CopiedColumnsSQL)

// copiedColumns returns the columns of a COPY that lists none. The sidecar's schema would lack one that this
// transaction, or a migration a moment ago, has added.
func (x *Execution) copiedColumns(st *copying.Statement) ([]string, error) {
	rows, err := x.Sessions.Fetch(x.home, copiedColumnsStatement, []byte(st.Name()))
	return each.Map(rows, func(row [][]byte) string { return string(row[0]) }), err
}

// startCopy sends COPY to a session.
func (x *Execution) startCopy(session Session, sql string) *Cursor {
	c := session.SendQuery(x.commented(sql))
	x.cursors = append(slices.DeleteFunc(x.cursors, func(c *Cursor) bool { return c.done && c.buffered() == 0 }), c)
	return c
}

// copyResponse returns a CopyInResponse or a CopyOutResponse.
func copyResponse(kind byte, f copying.Format) wire.Message {
	var format byte = wire.TextFormat
	if f.Binary {
		format = wire.BinaryFormat
	}
	return wire.AppendFormats(append(wire.AppendHeader(nil, kind, 1+2+2*f.Fields), format), formatsOf(f))
}

// formatsOf returns the format code of each field.
func formatsOf(f copying.Format) []int16 {
	if f.Binary {
		return slices.Repeat([]int16{wire.BinaryFormat}, f.Fields)
	}
	return make([]int16, f.Fields)
}

func copyTag(rows int64) string { return "COPY " + strconv.FormatInt(rows, 10) }
