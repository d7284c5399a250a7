package exec

import (
	"bytes"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/each"
	"ringside/internal/pgcatalog"
	"ringside/internal/sql/plan/copying"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
)

// copyTo runs COPY TO STDOUT as a scatter, and writes its rows in the format of COPY. columns are those of a table
// that it copies.
func (x *Execution) copyTo(st *copying.Statement, columns []string) error {
	query, err := st.Query(columns)
	if err != nil {
		return err
	}
	described, err := x.describeSelect(query)
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok {
		pg.Position = 0 // in a text that the client has not written
	}
	if err != nil {
		return err
	}
	names := each.Map(described, func(c wire.Column) string { return string(c.Name) })
	out, err := st.Output(names)
	if err != nil {
		return err
	}
	header, err := x.copyHeader(out)
	if err != nil {
		return err
	}
	s, err := x.scatterSelect(query, formatsOf(out.Format), described)
	if err != nil {
		return err
	}
	return s.sendCopy(out, header)
}

// copyHeader has the home shard check the options, and returns what it sends before the rows.
func (x *Execution) copyHeader(out *copying.Output) (header []byte, err error) {
	c := x.startCopy(x.home, out.Empty)
	err = x.Sessions.Settle(x.home)
	if m := c.pop(); m != nil {
		header = m[wire.HeaderSize:]
	}
	if out.Format.Binary {
		header = bytes.TrimSuffix(header, []byte(copying.Trailer))
	}
	return header, err
}

// sendCopy cuts the data into messages as a server does, since clients rely on that: each row has its own, and the
// binary header is part of the first.
func (s *scattered) sendCopy(out *copying.Output, header []byte) error {
	s.Client.Output().Write(copyResponse(wire.CopyOut, out.Format))
	m := append(wire.AppendHeader(nil, wire.CopyData, 0), header...)
	send := func() error {
		wire.AppendHeader(m[:0], wire.CopyData, len(m)-wire.HeaderSize)
		whole := m
		m = m[:wire.HeaderSize]
		return s.emit(whole)
	}
	var err error
	if out.Format.Header {
		err = send()
	}
	var values [][]byte
	var count int64
	for ; err == nil; count++ {
		var row wire.Message
		if row, err = s.rows(); row == nil {
			break
		}
		if body := row.Body(); out.Format.Binary {
			m = append(m, body.Rest...)
		} else {
			values = body.Values(values[:0])
			m = out.AppendLine(m, values)
		}
		err = send()
	}
	if err == nil && out.Format.Binary {
		m = append(m, copying.Trailer...)
		err = send()
	}
	if err != nil {
		return ofRewritten(err, s.prepared.Views)
	}
	s.keep()
	s.Client.Output().WriteEmpty(wire.CopyDone)
	s.finish(copyTag(count))
	return nil
}

// checkCopyTo returns the errors that a server has for COPY table TO, and would not have for the query in its place.
func checkCopyTo(table *pgcatalog.Relation, columns []string) error {
	for i, name := range columns {
		if slices.ContainsFunc(table.Columns, func(c pgcatalog.Column) bool { return c.Name == name && c.Generated }) {
			return sqlerr.Refuse(sqlerr.InvalidColumnUse, "", "column %q is a generated column", name)
		}
		if slices.Contains(columns[:i], name) {
			return sqlerr.Refuse(sqlerr.DuplicateColumn, "", "column %q specified more than once", name)
		}
	}
	if table.Kind == "p" {
		return sqlerr.Refuse(sqlerr.WrongObjectType, "Try the COPY (SELECT ...) TO variant.",
			"cannot copy from partitioned table %q", table.Name)
	}
	return nil
}
