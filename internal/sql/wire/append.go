package wire

import (
	"encoding/binary"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/sql/sqlerr"
)

// Text is a string in either of its forms.
type Text interface{ ~string | ~[]byte }

// AppendHeader appends the type and the length of a message.
func AppendHeader(dst []byte, kind byte, bodySize int) []byte {
	return binary.BigEndian.AppendUint32(append(dst, kind), uint32(bodySize+HeaderSize-1))
}

func appendText[T Text](dst []byte, s T) []byte { return append(append(dst, s...), 0) }

// AppendTextMessage appends a message whose body is one string.
func AppendTextMessage[T Text](dst []byte, kind byte, s T) []byte {
	return appendText(AppendHeader(dst, kind, len(s)+1), s)
}

// AppendTypes appends a counted list of type OIDs.
func AppendTypes(dst []byte, types []uint32) []byte {
	dst = binary.BigEndian.AppendUint16(dst, uint16(len(types)))
	for _, oid := range types {
		dst = binary.BigEndian.AppendUint32(dst, oid)
	}
	return dst
}

// AppendFormats appends a counted list of format codes.
func AppendFormats(dst []byte, formats []int16) []byte {
	dst = binary.BigEndian.AppendUint16(dst, uint16(len(formats)))
	for _, format := range formats {
		dst = binary.BigEndian.AppendUint16(dst, uint16(format))
	}
	return dst
}

// AppendValue appends a value behind its size; nil is NULL.
func AppendValue(dst, value []byte) []byte {
	if value == nil {
		return append(dst, 0xff, 0xff, 0xff, 0xff)
	}
	return append(binary.BigEndian.AppendUint32(dst, uint32(len(value))), value...)
}

func appendValues(dst []byte, values [][]byte) []byte {
	dst = binary.BigEndian.AppendUint16(dst, uint16(len(values)))
	for _, value := range values {
		dst = AppendValue(dst, value)
	}
	return dst
}

// AppendRow appends a DataRow.
func AppendRow(dst []byte, values [][]byte) []byte {
	start := len(dst)
	dst = appendValues(AppendHeader(dst, DataRow, 0), values)
	AppendHeader(dst[:start], DataRow, len(dst)-start-HeaderSize)
	return dst
}

// AppendParse appends a Parse.
func AppendParse(dst []byte, name string, sql []byte, types []uint32) []byte {
	dst = AppendHeader(dst, Parse, len(name)+1+len(sql)+1+2+4*len(types))
	return AppendTypes(appendText(appendText(dst, name), sql), types)
}

// AppendBind appends a Bind. arguments are all that follows its two names.
func AppendBind[T Text](dst []byte, portal T, statement string, arguments []byte) []byte {
	dst = AppendHeader(dst, Bind, len(portal)+1+len(statement)+1+len(arguments))
	return append(appendText(appendText(dst, portal), statement), arguments...)
}

// AppendExecute appends an Execute that asks for a number of rows; 0: all.
func AppendExecute(dst []byte, portal string, rows int) []byte {
	dst = appendText(AppendHeader(dst, Execute, len(portal)+1+4), portal)
	return binary.BigEndian.AppendUint32(dst, uint32(rows))
}

// AppendReference appends a Describe or a Close.
func AppendReference(dst []byte, kind, of byte, name string) []byte {
	return appendText(append(AppendHeader(dst, kind, 1+len(name)+1), of), name)
}

// AppendReport appends an ErrorResponse, or a NoticeResponse for a severity below ERROR.
func AppendReport(dst []byte, severity string, e *pgconn.PgError) []byte {
	report := pgproto3.ErrorResponse{
		Severity: severity, SeverityUnlocalized: severity, Code: e.Code, Message: e.Message, Detail: e.Detail,
		Hint: e.Hint, Position: e.Position, InternalPosition: e.InternalPosition, InternalQuery: e.InternalQuery,
		Where: e.Where, SchemaName: e.SchemaName, TableName: e.TableName, ColumnName: e.ColumnName,
		DataTypeName: e.DataTypeName, ConstraintName: e.ConstraintName, File: e.File, Line: e.Line, Routine: e.Routine,
	}
	if severity == e.SeverityUnlocalized {
		report.Severity = e.Severity // in the client's language
	}
	if severity != sqlerr.SeverityError && severity != sqlerr.SeverityFatal {
		return AppendMessage(dst, (*pgproto3.NoticeResponse)(&report))
	}
	return AppendMessage(dst, &report)
}

// AppendMessage appends a message that is not on a hot path.
func AppendMessage(dst []byte, m pgproto3.BackendMessage) []byte {
	encoded, err := m.Encode(dst)
	if err != nil { // only for a message of a gigabyte
		return AppendReport(dst, sqlerr.SeverityError, sqlerr.Refuse(sqlerr.LimitExceeded, "", "%v", err))
	}
	return encoded
}

// DecodeError decodes an ErrorResponse.
func DecodeError(m Message) *pgconn.PgError {
	var report pgproto3.ErrorResponse
	if err := report.Decode(m[HeaderSize:]); err != nil {
		return sqlerr.Refuse(sqlerr.ProtocolViolation, "", "the shard sent a malformed error: %v", err)
	}
	return pgconn.ErrorResponseToPgError(&report)
}
