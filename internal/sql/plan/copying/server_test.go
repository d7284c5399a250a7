package copying

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/rig"
	"ringside/internal/sql/syntax"
)

// server loads data into the table t, and takes the rows out again.
type server struct {
	*testing.T
	conn *pgx.Conn
}

// load returns the rows, each with its key first.
func (s server) load(sql, data string) ([]string, *pgconn.PgError) {
	s.Helper()
	if _, err := s.conn.PgConn().CopyFrom(s.Context(), strings.NewReader(data), sql); err != nil {
		refusal, ok := errors.AsType[*pgconn.PgError](err)
		if !ok {
			s.Fatal(err)
		}
		return nil, refusal
	}
	var rows []string
	if err := s.conn.QueryRow(s.Context(), `with gone as (delete from t returning *)
		select array_agg(coalesce('=' || k, 'NULL') || chr(1) || (a, b)::text order by id) from gone`).Scan(&rows); err != nil {
		s.Fatal(err)
	}
	return rows, nil
}

var lineNumber = regexp.MustCompile(`^COPY t, line (\d+)`)

// fault is an error with its line.
type fault struct {
	line int64
	code string
}

// spread deals the rows out to two streams and loads each. It returns all rows, or the first fault.
func (s server) spread(l *Load, sql, data string, random *rand.Rand) (rows []string, first fault) {
	streams, keys := [2]*Stream{NewStream(l), NewStream(l)}, [2][]string{}
	splitter := NewSplitter(l.Format, 1<<20)
	var faults []fault
	err := split(splitter, data, 1+random.IntN(8), func(row *Row) {
		for i, chosen := 0, random.IntN(2); i < 2; i++ {
			if row.Kind == Data && i != chosen {
				continue
			}
			if err := streams[i].Add(row, []int64{row.Line}[:len(l.Drawn)]); err != nil {
				s.Fatal(err)
			}
			if key := splitter.Field(row, l.Key); row.Kind == Data && key == nil {
				keys[i] = append(keys[i], "NULL")
			} else if row.Kind == Data {
				keys[i] = append(keys[i], "="+string(key))
			}
		}
	})
	for i, stream := range streams {
		stored, refusal := s.load(cmp.Or(l.SQL, sql), string(stream.Data))
		if refusal != nil {
			_, line, _ := stream.Renumber(refusal.Where, "t")
			faults = append(faults, fault{line, refusal.Code})
		} else if !slices.EqualFunc(stored, keys[i], func(row, key string) bool { return strings.HasPrefix(row, key+"\x01") }) {
			s.Errorf("%s: %q: the keys are %q, but the server has stored %q", sql, data, keys[i], stored)
		}
		rows = append(rows, stored...)
	}
	if err != nil {
		faults = append(faults, fault{splitter.Line(), err.(*syntax.Error).Code})
	}
	if len(faults) > 0 {
		return nil, slices.MinFunc(faults, func(a, b fault) int { return cmp.Compare(a.line, b.line) })
	}
	return rows, fault{}
}

// randomData is mostly well formed, and full of what is special in one format or another.
func randomData(f Format, random *rand.Rand) string {
	pick := func(among ...string) string { return among[random.IntN(len(among))] }
	rarely := func() bool { return random.IntN(25) == 0 }
	quote, escape, delimiter := string(f.Quote), string(f.Escape), string(f.Delimiter)
	eol := pick("\n", "\n", "\r\n", "\r")
	field := func() (text string) {
		for range random.IntN(3) {
			switch {
			case rarely():
				text += pick(`\.`, `\`, "\r", "\n", quote, delimiter, `\.`+eol)
			case f.CSV:
				text += pick("x", f.Null, `\`, "é", quote+pick("", f.Null, "\n", "\r", delimiter, escape+quote,
					escape+escape, "\n\\.\n")+quote)
			default:
				text += pick("x", f.Null, "é", `\\`, `\t`, `\x4`, `\x41`, `\xz`, `\101`, `\7`, `\8`, "\\\n", "\\\r", `\`+delimiter)
			}
		}
		return text
	}
	var data string
	if f.Binary {
		data = pick(binaryHeader, signature+"\x00\x00\x00\x00\x00\x00\x00\x02xy")
		for range random.IntN(5) {
			data += binaryRow(pick("a", "NULL"), pick("", "NULL", "key", "\n"), pick("", "b"))
			if rarely() {
				data += pick(binaryRow("a"), "\x00\x03\xff\xff\xff\xfe", Trailer)
			}
		}
		if data += Trailer; random.IntN(4) == 0 {
			data = data[:random.IntN(len(data))]
		}
		return data
	}
	if f.Header {
		data = strings.Join([]string{"a", "k", "b"}, delimiter) + eol
	}
	for range random.IntN(5) {
		data += field() + delimiter + field() + delimiter + field() + eol
	}
	return pick(data, data, strings.TrimSuffix(data, eol), data+`\.`+eol+"more", data+`\.`+pick("", "\n", "\r", "\r\n"))
}

// Guards P10: rows that are split and loaded apart are those of one COPY, or fail in the same line.
func TestSplittingAgreesWithTheServer(t *testing.T) {
	pg := rig.Postgres(t)
	conn, err := pgx.Connect(t.Context(), pg.Database(t))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())
	if _, err := conn.Exec(t.Context(), `create temp table t (id serial, a text, k text, b text)`); err != nil {
		t.Fatal(err)
	}
	s, version, random := server{t, conn}, pg.Version(t), rand.New(rand.NewPCG(1, 2))
	header := "header match"
	if version < 15 {
		header = "format csv, header"
	}
	for _, options := range []string{
		"", "delimiter '|' null ''", "(" + header + ")", "binary", "csv", "csv header quote '''' escape '\\'",
		"(format csv, null 'x', force_null (k), escape '!')", "csv force not null k where a is distinct from 'y'",
	} {
		sql, loaded := "copy t (a, k, b) from stdin "+options, 0
		for i := range 150 {
			l := plan(t, sql, version)
			if i%2 == 0 { // the shards draw the ids themselves
				l.SQL, l.Drawn = "", nil
			}
			data := randomData(l.Format, random)
			wantRows, refusal := s.load(sql, data)
			var want fault
			if refusal == nil {
				loaded++
			} else if want.code = refusal.Code; lineNumber.MatchString(refusal.Where) {
				want.line, _ = strconv.ParseInt(lineNumber.FindStringSubmatch(refusal.Where)[1], 10, 64) // digits
			}
			rows, got := s.spread(l, sql, data, random)
			slices.Sort(rows)
			slices.Sort(wantRows)
			if got != want || !slices.Equal(rows, wantRows) {
				t.Errorf("%s: %q:\n got %q %v\nwant %q %v (%v)", sql, data, rows, got, wantRows, want, fmt.Sprint(refusal))
			}
		}
		if loaded < 40 {
			t.Errorf("%s: only %d inputs are valid", sql, loaded)
		}
	}
}

// Guards P10: Output writes what a server does.
func TestOutputAgreesWithTheServer(t *testing.T) {
	conn, err := pgconn.Connect(t.Context(), rig.Postgres(t).Database(t))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())
	const values = ` from unnest(array[null, '', 'x', '\N', '\.', 'é', ' ', 'a"b''c\d'] ||
		array(select 'a' || chr(n) from generate_series(1, 127) n)) v`
	for _, options := range []string{
		"", "(delimiter '|', null 'x')", `(delimiter E'\x01')`, "csv", "csv force quote a",
		`(format csv, null 'x', quote '''', escape '\', delimiter E'\t')`, "(format csv, force_quote *)",
	} {
		for query, columns := range map[string][]string{"select v a": {"a"}, "select v a, v b, v a": {"a", "b", "a"}} {
			sql := "copy (" + query + values + ") to stdout " + options
			s, err := Parse(sql, Session{Encoding: "UTF8"})
			if err != nil {
				t.Fatal(err)
			}
			out, err := s.Output(columns)
			var want strings.Builder
			_, copyErr := conn.CopyTo(t.Context(), &want, sql)
			result := conn.ExecParams(t.Context(), query+values, nil, nil, nil, nil).Read()
			if err := errors.Join(err, copyErr, result.Err); err != nil {
				t.Fatal(err)
			}
			var got []byte
			for _, row := range result.Rows {
				got = out.AppendLine(got, row)
			}
			if string(got) != want.String() {
				t.Errorf("%s:\n got %q\nwant %q", sql, got, want.String())
			}
		}
	}
}
