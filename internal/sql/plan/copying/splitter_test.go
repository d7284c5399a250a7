package copying

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"testing"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// table has the columns a, k and b, and is sharded by k. The column id takes its values from a sequence.
var table = bind.Relation{Column: "k", Relation: &pgcatalog.Relation{Columns: []pgcatalog.Column{
	{Name: "id", Type: 23, UsesSequence: true, Sequence: 1}, {Name: "a"}, {Name: "k"}, {Name: "b"},
}}}

func plan(t testing.TB, sql string, version int) *Load {
	t.Helper()
	s, err := Parse(sql, Session{Version: version, Encoding: "UTF8"})
	if err != nil {
		t.Fatal(err)
	}
	l, err := s.Load(table, []string{"a", "k", "b"})
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// split feeds data in pieces of a size, and calls each for every row.
func split(s *Splitter, data string, size int, each func(*Row)) error {
	var row Row
	for piece := range slices.Chunk([]byte(data), size) {
		s.Feed(piece)
		if err := drain(s, &row, each); err != nil {
			return err
		}
	}
	s.Close()
	return drain(s, &row, each)
}

func drain(s *Splitter, row *Row, each func(*Row)) error {
	for {
		if found, err := s.Next(row); !found {
			return err
		}
		each(row)
	}
}

// keys describes the line and the key of each row, and then the error.
func keys(l *Load, data string, size int) string {
	var out []string
	s := NewSplitter(l.Format, 64)
	err := split(s, data, size, func(row *Row) {
		if key := s.Field(row, l.Key); row.Kind == Data && key == nil {
			out = append(out, fmt.Sprint(row.Line, "=NULL"))
		} else if row.Kind == Data {
			out = append(out, fmt.Sprintf("%d=%s", row.Line, key))
		}
	})
	if err != nil {
		out = append(out, fmt.Sprintf("%d: %s", s.Line(), err.(*syntax.Error).Message))
	}
	return strings.Join(out, " ")
}

const binaryHeader = signature + "\x00\x00\x00\x00\x00\x00\x00\x00"

// binaryRow encodes fields, of which "NULL" is NULL.
func binaryRow(fields ...string) string {
	row := binary.BigEndian.AppendUint16(nil, uint16(len(fields)))
	for _, field := range fields {
		if field == "NULL" {
			row = append(row, 0xff, 0xff, 0xff, 0xff)
		} else {
			row = append(binary.BigEndian.AppendUint32(row, uint32(len(field))), field...)
		}
	}
	return string(row)
}

func TestRowsAndKeysDoNotDependOnMessages(t *testing.T) {
	for _, c := range []struct {
		version             int
		options, data, want string
	}{
		{15, "", "a\t1\tb\na\t\tb\na\t\\N\tb\na\n\\\t\t4", "1=1 2= 3=NULL 4=NULL 5=4"},
		{15, "", "a\t\\x41\\101\\t\\q\\xg\\\\N\tb\r\na\tx\\\ny\r\n", "1=AA\tqxg\\N 2=x\ny"},
		{15, "", "a\t1\ra\t2\r\\.\rmore", "1=1 2=2"},
		{15, "", "a\t1\na\t2\r\n", "1=1 2: literal carriage return found in data"},
		{15, "", "a\t1\\.\nmore", "1=1"},
		{18, "", "a\t1\\.\nmore", "1: end-of-copy marker is not alone on its line"},
		{18, "", "a\t1\n\\.\nmore", "1=1"},
		{15, "", "a\t1\n\\.x", "1=1 2: end-of-copy marker corrupt"},
		{15, "", "a\t" + strings.Repeat("x", 80), "1: a row of COPY exceeds the limit of 64 bytes"},
		{15, "with delimiter as '|' null as 'x'", "a|x|b\na|\\N|b\n", "1=NULL 2=N"},
		{15, "csv header", "a,k,b\n\"x\ny\",\"1\"\"\",b\na,,b\na,\"\",b\n\\.\nmore", `3=1" 4=NULL 5=`},
		{18, "csv", "a,1\n\\.\na,3\n", "1=1 2=NULL 3=3"},
		{15, "csv quote '''' escape '\\'", `'\'',x'\\,'y,b`, `1=x\,y`},
		{15, "csv force not null k", "a,,b\n", "1="},
		{17, "(format csv, force_null *)", "a,\"\",b\n", "1=NULL"},
		{15, "binary", binaryHeader + binaryRow("a", "1", "") + binaryRow("", "NULL", "b") + Trailer, "1=1 2=NULL"},
		{15, "binary", binaryHeader + Trailer + "x", "1: received copy data after EOF marker"},
	} {
		l := plan(t, "copy t from stdin "+c.options, c.version)
		for size := 1; size <= len(c.data); size++ {
			if got := keys(l, c.data, size); got != c.want {
				t.Errorf("%s: %q in pieces of %d: got %q, want %q", c.options, c.data, size, got, c.want)
				break
			}
		}
	}
}

func TestARowAllocatesNothing(t *testing.T) {
	for options, data := range map[string]string{
		"": "a\t\\x41\tb\n", "csv": "a,\"1\",b\n", "binary": binaryRow("a", "1", "b"),
	} {
		l := plan(t, "copy t (a, k, b) from stdin "+options, 15)
		s, stream, bytes, ids := NewSplitter(l.Format, 64), NewStream(l), []byte(data), []int64{1}
		var row Row
		if l.Format.Binary {
			s.Feed([]byte(binaryHeader))
			_, _ = s.Next(&row) // the next row shows whether it has worked
		}
		if n := testing.AllocsPerRun(1000, func() {
			s.Feed(bytes)
			if found, _ := s.Next(&row); !found || s.Field(&row, l.Key) == nil || stream.Add(&row, ids) != nil {
				t.Fatalf("%s: no row", options)
			}
			stream.Data = stream.Data[:0]
		}); n != 0 {
			t.Errorf("%s: %v allocations", options, n)
		}
	}
}

func FuzzSplitter(f *testing.F) {
	f.Add("a\t1\\\n\r\n\\.\r\n")
	f.Add("\"a\n\",\"\\\"\"\n")
	f.Add(binaryHeader + binaryRow("a", "1", "NULL") + Trailer)
	var loads []*Load
	for _, options := range []string{"", "csv escape '\\'", "binary"} {
		loads = append(loads, plan(f, "copy t from stdin "+options, 15))
	}
	f.Fuzz(func(t *testing.T, data string) {
		for _, l := range loads {
			whole, bytewise := keys(l, data, len(data)+1), keys(l, data, 1)
			// What a malformed binary row holds, and where a long row is given up, depends on what has arrived.
			if whole != bytewise && !l.Format.Binary && len(data) <= 64 {
				t.Errorf("got %q at once, and %q byte by byte", whole, bytewise)
			}
		}
	})
}
