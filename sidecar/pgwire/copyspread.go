package pgwire

import (
	"slices"
	"strconv"
	"strings"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan/copying"
)

// msgCopyOut is the type of CopyOutResponse.
const msgCopyOut = 'H'

// copy runs a COPY that needs several shards: copyfrom.go and copyto.go.
func (w *worker) copy(x *execution) error {
	x.limit = 0 // the limit of an Execute is on DataRows
	if err := w.settle(x.home); err != nil {
		return err
	}
	reported := x.home.session.Parameters
	st, err := copying.Parse(string(x.statement.sql), copying.Session{
		Version: majorVersion(reported["server_version"]), Encoding: reported[clientEncoding],
		Backslashes: w.c.dialect.backslashes,
	})
	if err != nil {
		return err
	}
	if st.Table == "" {
		return x.copyTo(st, nil)
	}
	table, _ := x.schema.Lookup(x.path, st.Schema, st.Table)
	if table.Placement != bind.PlacedSharded || st.Schema == "" && slices.Contains(x.home.temporary, st.Table) {
		return refuse(stateNotSupported, "Name a sharded table, with its schema.",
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
	if err := checkCopyTo(table.CatalogRelation, st.Columns); err != nil {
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

var copiedColumnsStatement = ownStatement(`select pg_catalog.convert_to(a.attname::pg_catalog.text, 'UTF8')
from pg_catalog.pg_attribute a
where a.attrelid operator(pg_catalog.=) $1::pg_catalog.text::pg_catalog.regclass and a.attnum operator(pg_catalog.>) 0
	and not a.attisdropped and a.attgenerated operator(pg_catalog.=) ''
order by a.attnum`)

// copiedColumns returns the columns of a COPY that lists none. The sidecar's schema would lack one that this
// transaction, or a migration a moment ago, has added.
func (x *execution) copiedColumns(st *copying.Statement) ([]string, error) {
	rows, err := x.worker().fetch(x.home, copiedColumnsStatement, []byte(st.Name()))
	columns := make([]string, len(rows))
	for i, row := range rows {
		columns[i] = string(row[0])
	}
	return columns, err
}

// startCopy sends COPY to a session as a Query, which needs no Sync after its data or its failure.
func (x *execution) startCopy(be *backend, sql string) *cursor {
	if be.unsynced {
		be.sync()
	}
	c := &cursor{be: be}
	x.cursors = append(slices.DeleteFunc(x.cursors, func(c *cursor) bool { return c.done && c.buffered() == 0 }), c)
	be.conn.SetOut(appendTextMessage(be.conn.Out(headerSize+len(sql)+1), msgQuery, sql))
	be.expect(reply{to: msgQuery, use: stream, cursor: c})
	be.unnamed = nil // a Query drops it
	return c
}

// copyResponse returns a CopyInResponse or a CopyOutResponse.
func copyResponse(kind byte, f copying.Format) message {
	var format byte = textFormat
	if f.Binary {
		format = binaryFormat
	}
	return appendFormats(append(appendHeader(nil, kind, 1+2+2*f.Fields), format), formatsOf(f))
}

// formatsOf returns the format code of each field.
func formatsOf(f copying.Format) []int16 {
	if f.Binary {
		return slices.Repeat([]int16{binaryFormat}, f.Fields)
	}
	return make([]int16, f.Fields)
}

func copyTag(rows int64) string { return "COPY " + strconv.FormatInt(rows, 10) }
