package bind

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/pgcatalog"
	"ringside/internal/rig"
	"ringside/internal/sql/syntax"
	"ringside/ring"
)

// keyOperandOf scans an operand of the form literal or $1, with casts by "::".
func keyOperandOf(t testing.TB, expression string) (*syntax.Scanned, *Operand) {
	t.Helper()
	s := new(syntax.Scanned)
	if _, err := new(syntax.Scanner).Next([]byte(expression), s); err != nil {
		t.Fatal(err)
	}
	o, ok := paramOperand(1), true
	if !strings.HasPrefix(expression, "$1") {
		index, negative, found := s.LiteralAt(0)
		o, ok = Operand{literal: int32(index), negative: negative}, found
	}
	for _, name := range strings.Split(expression, "::")[1:] {
		name, array := strings.CutSuffix(name, "[]")
		var modifiers []Operand
		if bare, _, limited := strings.Cut(name, "("); limited {
			name, modifiers = bare, []Operand{{literal: int32(len(s.Literals) - 1)}}
		}
		if ok {
			o, ok = o.castTo([]string{name}, array, modifiers...)
		}
	}
	if !ok {
		t.Fatalf("%s is no operand", expression)
	}
	return s, &o
}

func keysRead(t testing.TB, expression string, p *Params, kt keyType, use keyUse, utf8 bool) ([]string, keyResult) {
	t.Helper()
	s, o := keyOperandOf(t, expression)
	var r KeyReader
	r.Reset(s, p, utf8)
	keys, result := r.appendKeys(nil, o, kt, use)
	if (result == keyFound) != (len(keys) > 0) {
		t.Fatalf("%s: result %d with %d keys", expression, result, len(keys))
	}
	var texts []string
	for _, k := range keys {
		if texts = append(texts, string(k.Text)); k.Text == nil || k.Vnode != ring.Vnode(k.Text) {
			t.Fatalf("%s: key %#v has vnode %d", expression, k.Text, k.Vnode)
		}
	}
	return texts, result
}

const keyUUID = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"

// keyExpressions are understood for every type of column. Some are errors for some versions of the server.
var keyExpressions = []string{
	"2", "002", "-2", "- -2", "-(2)", "-/* - */2", "0", "-0", "2.0", "2.", ".5", "41.6", "-41.5", "-0.4", "99.5", "-0.00",
	"1e2", "25e-1", "1.50e1", "0e3", "12e-4", "32768", "9223372036854775807", "-9223372036854775808", "10000",
	"99999999999999999999", "1_000", "0x2A", "-0o17", "0b11", "1_0.0_1",
	"'2'", "'002'", "' +2 '", "'-0'", "'2.0'", "'41.6'", "'1e2'", "'0x2a'", "'1_000'", "'2 2'", "''", "' '", "'+'",
	"'abc'", "'abc   '", "'abcd'", "'ab '", "' a'", "'it''s'", `'a\b'`, "'äöü  '", "'äöüß'", "'a'\n'b'", "'a' -- '\n 'b'",
	`E'a\\b'`, `e'\'\x41\101'`, `E'\n\t\q\xg'`, `E'\u00e4\U0001F600'`, "E'a'\n'\\n'", "$$a'b$$", "$x$ $$ $x$", "$$$$",
	"'" + keyUUID + "'", "'{" + strings.ToUpper(keyUUID) + "}'", "'" + strings.ReplaceAll(keyUUID, "-", "") + "'",
	"'a0ee-bc99-9c0b-4ef8-bb6d-6bb9-bd38-0a11'", "' " + keyUUID + "'", "'" + keyUUID + "0'",
	"'002'::int2", "'002'::int4::text", "'002'::text::int8", "41.6::int4", "2::numeric", "'2.50'::numeric::varchar",
	"'-41.5'::numeric", "'abcdef'::varchar(2)", "12345::varchar(2)", "'ab '::text", "'ab '::varchar",
	"'{" + strings.ToUpper(keyUUID) + "}'::uuid", "'{" + keyUUID + "}'::uuid::text", "'" + keyUUID + "'::text::uuid",
}

var keyArrays = []string{
	"'{}'", "'{2}'", "' { 2 , 002,\"42\" } '", "'{NULL}'", "'{null,2}'", `'{"NULL"}'`, "'{{2,0},{-2,100}}'",
	`'{abc,"ab ","", it''s , "a\\b","\a"}'`, "'{2 2}'", "'{äöü}'", `'{"{` + keyUUID + `}"}'`,
	"'{002}'::int2[]", "'{2,-2}'::int4[]", "'{2,NULL}'::int8[]", "'{2.0,41.6,100}'::numeric[]", "'{002}'::int4[]::text[]",
	"'{abc,2}'::text[]", "'{abcdef}'::varchar(3)[]", "'{" + keyUUID + "}'::uuid[]", "'{{2},{0}}'::int8[]", "'{}'::int8[]",
}

// keyOracle asks a server what is stored and what matches.
type keyOracle struct {
	t    *testing.T
	conn *pgconn.PgConn
}

// run returns the first column of a statement's rows, and its type. ok is false if the server raises an error.
func (k keyOracle) run(sql string, p *Params, format int16) (values [][]byte, oid uint32, ok bool) {
	if p == nil {
		p = &Params{}
	}
	result := k.conn.ExecParams(k.t.Context(), sql, p.Values, p.Types, p.Formats, []int16{format}).Read()
	if k.conn.IsClosed() {
		k.t.Fatalf("%s: %v", sql, result.Err)
	}
	for _, row := range result.Rows {
		values, oid = append(values, row[0]), result.FieldDescriptions[0].DataTypeOID
	}
	return values, oid, result.Err == nil
}

// asParams returns the value of an expression as a parameter in text and in binary, declared and not.
func (k keyOracle) asParams(expression string) (all []*Params) {
	for format := range int16(2) {
		if values, oid, ok := k.run("select "+expression, nil, format); ok {
			all = append(all, &Params{Values: values, Formats: []int16{format}},
				&Params{Values: values, Formats: []int16{format}, Types: []uint32{oid}})
		}
	}
	return all
}

// check fails unless the keys that are read include all that the server has stored or found. It returns their number.
func (k keyOracle) check(column string, kt keyType, use keyUse, expression string, p *Params) int {
	sql := fmt.Sprintf(map[keyUse]string{
		assigned:    "insert into keys (%s) values (%s) returning %[1]s::text",
		compared:    "select distinct %s::text from keys where %[1]s = %s",
		comparedAny: "select distinct %s::text from keys where %[1]s = any(%s)",
	}[use], column, expression)
	keys, result := keysRead(k.t, expression, p, kt, use, true)
	rows, _, _ := k.run(sql, p, 0)
	for _, row := range rows {
		if !slices.Contains(keys, string(row)) {
			k.t.Errorf("%s with %+v: the server has %q, but the keys are %q (result %d)", sql, p, row, keys, result)
		}
	}
	return len(rows)
}

func TestKeysAreWhatTheServerStoresAndFinds(t *testing.T) {
	conn, err := pgconn.Connect(t.Context(), rig.Postgres(t).Database(t))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(context.Background())
	k := keyOracle{t, conn}
	columns := []struct {
		sql string
		pgcatalog.Column
	}{
		{"int2", pgcatalog.Column{Type: OIDInt2, Modifier: -1}},
		{"int8", pgcatalog.Column{Type: OIDInt8, Modifier: -1}},
		{"numeric(20)", pgcatalog.Column{Type: OIDNumeric, Modifier: 20<<16 + 4}},
		{"text", pgcatalog.Column{Type: OIDText, Modifier: -1}},
		{"short", pgcatalog.Column{Type: OIDVarchar, Modifier: 3 + 4}},
		{"char(3)", pgcatalog.Column{Type: OIDBpchar, Modifier: 3 + 4}},
		{"uuid", pgcatalog.Column{Type: OIDUUID, Modifier: -1}},
	}
	forms := map[string][]*Params{}
	for _, expression := range slices.Concat(keyExpressions, keyArrays) {
		forms[expression] = k.asParams(expression)
	}
	k.run("create domain short as varchar(3)", nil, 0)
	for _, c := range columns {
		k.run("drop table keys", nil, 0)
		k.run("create unlogged table keys (k "+c.sql+")", nil, 0)
		for _, use := range []keyUse{assigned, compared, comparedAny} {
			expressions, found := keyExpressions, 0
			if use == comparedAny {
				expressions = keyArrays
			}
			for _, expression := range expressions {
				found += k.check("k", keyTypeOf(c.Column), use, expression, nil)
				for _, p := range forms[expression] {
					found += k.check("k", keyTypeOf(c.Column), use, "$1", p)
				}
			}
			if found < 5 {
				t.Errorf("%s, use %d: the server had only %d rows", c.sql, use, found)
			}
		}
	}
}

func TestOperandsThatGiveNoKey(t *testing.T) {
	integer := keyType{class: integerClass}
	text := func(value string, oid uint32) *Params {
		return &Params{Values: [][]byte{[]byte(value)}, Types: []uint32{oid}}
	}
	binary := func(value string) *Params { return &Params{Values: [][]byte{[]byte(value)}, Formats: []int16{1}} }
	const arrayOfInt4 = "\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x17\x00\x00\x00\x01\x00\x00\x00\x01"
	for _, c := range []struct {
		expression string
		params     *Params
		column     keyType
		use        keyUse
		want       keyResult
	}{
		{"41.6", nil, integer, compared, keyMatchesNone},
		{"'abc'", nil, integer, assigned, keyMatchesNone},
		{"'abc'", nil, keyType{class: uuidClass}, compared, keyMatchesNone},
		{"'{NULL}'", nil, integer, comparedAny, keyMatchesNone},
		{"$1", &Params{Values: [][]byte{nil}}, integer, compared, keyMatchesNone},
		{"$1", &Params{Types: []uint32{OIDFloat8}, Values: [][]byte{nil}}, integer, compared, keyNotUnderstood},
		{"$1", &Params{Types: []uint32{OIDBpchar}, Values: [][]byte{nil}}, textKey, compared, keyNotUnderstood},
		{"'{NULL}'", nil, textKey, comparedAny, keyFound},
		{"$1", nil, integer, compared, keyMatchesNone},
		{"$1", text("\xff", 0), textKey, compared, keyMatchesNone},

		{"1", nil, keyType{}, assigned, keyNotUnderstood},
		{"1", nil, keyTypeOf(pgcatalog.Column{Type: OIDNumeric, Modifier: -1}), compared, keyNotUnderstood},
		{"1", nil, keyTypeOf(pgcatalog.Column{Type: OIDNumeric, Modifier: 9<<16 + 2 + 4}), compared, keyNotUnderstood},
		{"'a'", nil, keyType{class: textClass, loose: true}, compared, keyNotUnderstood},
		{"'NaN'", nil, keyType{class: numericClass}, compared, keyNotUnderstood},
		{"1e999999", nil, integer, compared, keyNotUnderstood},
		{"U&'a'", nil, textKey, compared, keyNotUnderstood},
		{"N'a '", nil, textKey, compared, keyNotUnderstood},
		{"X'1'", nil, integer, compared, keyNotUnderstood},
		{`E'\xe4'`, nil, textKey, compared, keyNotUnderstood},
		{`E'\ud83d\ude00'`, nil, textKey, compared, keyNotUnderstood},
		{"'a", nil, textKey, compared, keyNotUnderstood},
		{"'[2:2]={1}'", nil, integer, comparedAny, keyNotUnderstood},
		{`'{1,a\ }'`, nil, textKey, comparedAny, keyNotUnderstood},
		{`'{1,"a"b}'`, nil, textKey, comparedAny, keyNotUnderstood},
		{"'{1}'::text::int4[]", nil, integer, comparedAny, keyNotUnderstood},
		{"$1", text("1", 701), integer, compared, keyNotUnderstood},
		{"$1", text("a ", OIDBpchar), textKey, compared, keyNotUnderstood},
		{"$1", binary("\x00\x00\x01"), integer, compared, keyNotUnderstood},
		{"$1", binary(arrayOfInt4 + "\x00\x00\x00\x04\x00"), integer, comparedAny, keyNotUnderstood},
	} {
		if keys, got := keysRead(t, c.expression, c.params, c.column, c.use, true); got != c.want {
			t.Errorf("%s with %+v: result %d and keys %q, want %d", c.expression, c.params, got, keys, c.want)
		}
	}
	for expression, want := range map[string]keyResult{"'a'": keyFound, "'ä'": keyNotUnderstood} {
		if _, got := keysRead(t, expression, nil, textKey, compared, false); got != want {
			t.Errorf("%s in another encoding: result %d, want %d", expression, got, want)
		}
	}
}

func TestReadingKeysAllocatesNothing(t *testing.T) {
	for expression, use := range map[string]keyUse{
		"-42": compared, "4.16e1": assigned, "'0042'::varchar(3)": compared, `'{1,"2"}'`: comparedAny, "$1": compared,
	} {
		s, o := keyOperandOf(t, expression)
		params := &Params{Values: [][]byte{{0, 0, 0, 42}}, Formats: []int16{1}}
		var r KeyReader
		var keys []Key
		if n := testing.AllocsPerRun(100, func() {
			r.Reset(s, params, true)
			keys, _ = r.appendKeys(keys[:0], o, keyType{class: integerClass}, use)
		}); n != 0 || len(keys) == 0 {
			t.Errorf("%s: %v allocations for %d keys", expression, n, len(keys))
		}
	}
}

// FuzzKeys checks that no parameter crashes the reader, and that a key read again is the same key.
func FuzzKeys(f *testing.F) {
	for _, seed := range []string{" +0.50e1", `{1,"\2",NULL}`, keyUUID, "\x00\x01\x00\x00\x40\x00\x00\x02\x00\x2a"} {
		f.Add([]byte(seed), uint8(0), uint8(0))
		f.Add([]byte(seed), uint8(1), uint8(1))
	}
	f.Fuzz(func(t *testing.T, data []byte, class, form uint8) {
		column := keyType{class: valueClass(class%5 + 1), length: int32(class / 64)}
		if column.class != textClass && column.class != paddedClass {
			column.length = 0
		}
		p := &Params{Values: [][]byte{data}, Formats: []int16{int16(form % 2)}}
		keys, _ := keysRead(t, "$1", p, column, keyUse(form/2%3), true)
		for _, key := range keys {
			again, _ := keysRead(t, "$1", &Params{Values: [][]byte{[]byte(key)}}, column, compared, true)
			if !slices.Equal(again, []string{key}) {
				t.Fatalf("%q gives the key %q, and that gives %q", data, key, again)
			}
		}
	})
}
