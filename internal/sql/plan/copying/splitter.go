package copying

import (
	"fmt"

	"ringside/internal/sql/syntax"
)

// The SQLSTATEs of this package's errors.
const (
	stateNotSupported  = "0A000"
	stateBadFormat     = "22P04"
	stateLimitExceeded = "54000"
)

// Kind tells the pieces of COPY data apart.
type Kind uint8

// The kinds of Row.
const (
	Data   Kind = iota
	Header      // the line of column names, or the beginning of the binary format
)

// Row is a piece of COPY data. It is valid until its Splitter is fed again.
type Row struct {
	Kind Kind
	// Bytes are without the line end.
	Bytes []byte
	// Line is the number that a server which gets all the data would report for it.
	Line int64

	unterminated bool // no line end follows it
}

// Splitter finds the rows in a stream of COPY data.
type Splitter struct {
	format Format
	maxRow int

	buf        []byte
	start, pos int // of the row that is being scanned, and of the first byte that has not been
	line       int64
	closed     bool // no more data will be fed
	done       bool // the end of the data was found
	header     bool // it is still to come

	// Of the text formats.
	special         [256]bool // the bytes that may have a meaning for the end of a line
	eol             lineEnd
	quoted, escaped bool

	fieldsLeft int // of a binary row

	value []byte // of the last field that was read
}

// NewSplitter returns a Splitter that refuses rows of more than maxRow bytes.
func NewSplitter(f Format, maxRow int) *Splitter {
	s := &Splitter{format: f, maxRow: maxRow, header: f.Header || f.Binary, value: []byte{}}
	s.special['\n'], s.special['\r'], s.special['\\'] = true, true, true
	if f.CSV {
		s.special[f.Quote], s.special[f.Escape] = true, true
	}
	if !f.Binary {
		s.line = 1
	}
	return s
}

// Feed copies more data.
func (s *Splitter) Feed(data []byte) {
	if s.done && !s.format.Binary {
		return // a server ignores what follows the end-of-data marker
	}
	if s.start > 0 {
		s.buf, s.pos, s.start = s.buf[:copy(s.buf, s.buf[s.start:])], s.pos-s.start, 0
	}
	s.buf = append(s.buf, data...)
}

// Close says that all data was fed. Next may then have a last row.
func (s *Splitter) Close() { s.closed = true }

// Line returns the number of the line that is being read, which an error of Next is about. It is 0 in a binary header.
func (s *Splitter) Line() int64 { return s.line }

// Next fills row, or returns false if it needs more data or there is none. The error is a *syntax.Error, after
// which the Splitter must not be used.
func (s *Splitter) Next(row *Row) (found bool, err error) {
	if s.format.Binary {
		found, err = s.nextBinary(row)
	} else {
		found, err = s.nextLine(row)
	}
	switch {
	case err != nil:
		return false, err
	case found && len(row.Bytes) > s.maxRow, !found && !s.done && len(s.buf)-s.start > s.maxRow+len("\\.\r"):
		return false, &syntax.Error{Code: stateLimitExceeded, Hint: "Raise postgres.max_message.",
			Message: fmt.Sprintf("a row of COPY exceeds the limit of %d bytes", s.maxRow)}
	}
	return found, nil
}

// emit fills row with the bytes up to end. The next row begins at next.
func (s *Splitter) emit(row *Row, end, next int) {
	*row = Row{Bytes: s.buf[s.start:end:end], Line: s.line, unterminated: end == next}
	if s.header {
		row.Kind, s.header = Header, false
	}
	s.start, s.pos = next, next
}

// Field returns the value of one column of a row, as the type's input function gets it. It returns nil for NULL, and
// if the row has no such field. The value is valid until the next call.
func (s *Splitter) Field(row *Row, c Column) []byte {
	switch {
	case s.format.Binary:
		return binaryField(row.Bytes, c.Index)
	case s.format.CSV:
		return s.csvField(row.Bytes, c)
	}
	return s.textField(row.Bytes, c.Index)
}

func badFormat(hint, message string) error {
	return &syntax.Error{Code: stateBadFormat, Message: message, Hint: hint}
}
