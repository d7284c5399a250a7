package copying

import (
	"slices"
	"strings"

	"ringside/internal/sql/syntax"
)

// Output writes the rows of a query as COPY TO does.
type Output struct {
	Format Format
	// Empty is the statement for no rows. A server checks the options with it, and sends the header and the trailer.
	Empty string

	forceQuote []bool
	special    [256]bool // the bytes that need a backslash, or quotes around their field
}

// Output plans COPY TO for a result with these columns.
func (s *Statement) Output(columns []string) (*Output, error) {
	f, err := s.Format()
	if err != nil {
		return nil, err
	}
	f.Fields = len(columns)
	o, nulls := &Output{Format: f}, make([]string, len(columns))
	all := syntax.Option(s.tree.Options, "force_quote").GetArg().GetAStar() != nil
	for i, name := range columns {
		nulls[i] = "null::pg_catalog.text as " + syntax.Quote(name)
		o.forceQuote = append(o.forceQuote, all || s.lists("force_quote", name) && slices.Index(columns, name) == i)
	}
	o.Empty = "copy (select " + strings.Join(nulls, ", ") + " where false) to stdout" + s.options()
	special := controls + `\`
	if f.CSV {
		special = "\n\r" + string([]byte{f.Quote})
	}
	for _, c := range append([]byte(special), f.Delimiter) {
		o.special[c] = true
	}
	return o, nil
}

// AppendLine appends a row of the text format or of CSV. values are as the types print them, and nil is NULL. A row of
// the binary format needs no such step: it is the body of a DataRow.
func (o *Output) AppendLine(dst []byte, values [][]byte) []byte {
	f := &o.Format
	for i, value := range values {
		if i > 0 {
			dst = append(dst, f.Delimiter)
		}
		switch {
		case value == nil:
			dst = append(dst, f.Null...)
		case !f.CSV:
			dst = o.appendEscaped(dst, value)
		case o.forceQuote[i] || string(value) == f.Null || len(values) == 1 && string(value) == `\.` ||
			o.plainPrefix(value) < len(value):
			dst = f.appendQuoted(dst, value)
		default:
			dst = append(dst, value...)
		}
	}
	return append(dst, '\n')
}

func (o *Output) plainPrefix(value []byte) (n int) {
	for n < len(value) && !o.special[value[n]] {
		n++
	}
	return n
}

func (o *Output) appendEscaped(dst, value []byte) []byte {
	for {
		n := o.plainPrefix(value)
		if dst = append(dst, value[:n]...); n == len(value) {
			return dst
		}
		c := value[n]
		if control := strings.IndexByte(controls, c); control >= 0 {
			c = controlLetters[control]
		}
		dst, value = append(dst, '\\', c), value[n+1:]
	}
}

// appendQuoted appends a field of CSV in quotes.
func (f *Format) appendQuoted(dst, value []byte) []byte {
	dst = append(dst, f.Quote)
	for _, c := range value {
		if c == f.Quote || c == f.Escape {
			dst = append(dst, f.Escape)
		}
		dst = append(dst, c)
	}
	return append(dst, f.Quote)
}
