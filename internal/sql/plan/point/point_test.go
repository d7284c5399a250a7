package point

import (
	"encoding/binary"
	"encoding/json"
	"math/big"
	"strconv"
	"strings"
	"testing"
	"time"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/syntax"
	"ringside/shard/keyspace"
)

// systemtest/sql compares the answers with those of PostgreSQL. These tests cover the decisions.

func compile(t testing.TB, table, pattern string, cached bool) *keyspace.Keyspace {
	t.Helper()
	ks, err := keyspace.Compile(keyspace.Spec{
		Name: table, Table: table, Pattern: pattern, TTL: time.Minute, Home: true, SQLCached: cached,
	})
	if err != nil {
		t.Fatal(err)
	}
	return ks
}

// callOf has a nil Point if sql is none.
func callOf(sql string, params ...[]byte) *Call {
	c := &Call{Text: &syntax.Scanned{}, Params: &bind.Params{Values: params}}
	if _, err := new(syntax.Scanner).Next([]byte(sql), c.Text); err == nil && len(c.Text.Text) > 0 {
		c.Point = plan.Analyze(c.Text).Point
	}
	return c
}

// usersFacts are of a table users (id int, name text) that may be read from the cache.
func usersFacts() facts {
	return facts{
		OID: 20000, Table: "public.users", Plain: true, Schemas: []string{"public"}, Uniques: [][]int16{{1}},
		ServerEncoding: "UTF8", ClientEncoding: "UTF8", DateStyle: "ISO, MDY", TimeZone: "UTC",
		Isolation: "read committed", Messages: "notice",
		Columns: []column{
			{Name: "id", Number: 1, Type: bind.OIDInt4, Readable: true},
			{Name: "name", Number: 3, Type: bind.OIDText, Readable: true},
		},
	}
}

// describeName describes a statement that selects the column name.
func describeName(t testing.TB, c *Call, f facts, params ...uint32) *Description {
	t.Helper()
	encoded, err := json.Marshal(f)
	if err != nil {
		t.Fatal(err)
	}
	fields := binary.BigEndian.AppendUint32([]byte("\x00\x01name\x00"), 20000)
	fields = binary.BigEndian.AppendUint32(append(fields, 0, 3), f.Columns[1].Type)
	answers := Answers{Params: params, Fields: append(fields, make([]byte, 8)...), Facts: encoded}
	return Describe(c.Point, compile(t, "users", "user:{id:int}", true), "public.users", answers)
}

func TestChooseFollowsTheSearchPath(t *testing.T) {
	all := []*keyspace.Keyspace{
		compile(t, "a.users", "a:{id:int}", true), compile(t, "b.users", "b:{id:int}", true),
		compile(t, "c.users", "c:{id:int}", false),
	}
	for _, c := range []struct{ from, path, want string }{
		{"users where id = 1", "a b", "a.users"}, {"users where id = 1", "x b a", "b.users"},
		{"b.users where id = 1", "a", "b.users"}, {"users where id = 1", "c", ""}, {"others where id = 1", "a", ""},
		{"users where name = 1", "a", ""}, {"users where id = 1 and id = 2", "a", ""},
	} {
		got := ""
		tableOf := func(ks *keyspace.Keyspace) string { return ks.Table }
		if ks := Choose(all, callOf("select * from "+c.from).Point, strings.Fields(c.path), tableOf); ks != nil {
			got = ks.Table
		}
		if got != c.want {
			t.Errorf("%s with the path %s: %q, want %q", c.from, c.path, got, c.want)
		}
	}
}

func TestOnlyACertainAnswerIsGiven(t *testing.T) {
	for want, change := range map[string]func(*facts){
		"":                    func(*facts) {},
		"does not stand for":  func(f *facts) { f.Table = "other.users" },
		"inherit":             func(f *facts) { f.Plain = false },
		"row security":        func(f *facts) { f.Secured = true },
		"encoding":            func(f *facts) { f.ServerEncoding = "LATIN1" },
		"operator":            func(f *facts) { f.OwnEquality = true },
		"search path":         func(f *facts) { f.Schemas = []string{"public", "pg_catalog"} },
		"SERIALIZABLE":        func(f *facts) { f.Isolation = "serializable" },
		"client_min_messages": func(f *facts) { f.Messages = "log" },
		"unique index":        func(f *facts) { f.Uniques = [][]int16{{1, 3}} },
		"key column id":       func(f *facts) { f.Columns[0].Type = bind.OIDNumeric },
		"collation":           func(f *facts) { f.Columns[0].Loose = true },
		"read the column id":  func(f *facts) { f.Columns[0].Readable = false },
		"read the column nam": func(f *facts) { f.Columns[1].Readable = false },
		"no ordinary column":  func(f *facts) { f.OID++ },
		"type of the column":  func(f *facts) { f.Columns[1].Type = 701 },
		"DateStyle":           func(f *facts) { f.Columns[1].Type, f.DateStyle = bind.OIDDate, "SQL, DMY" },
		"TimeZone":            func(f *facts) { f.Columns[1].Type, f.TimeZone = bind.OIDTimestamptz, "Europe/London" },
	} {
		c, f := callOf("select name from users where id = 1"), usersFacts()
		change(&f)
		if got := c.Check(describeName(t, c, f)); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("got %q, want %q in it", got, want)
		}
	}
}

// Between a migration and its flush, a cached row and a description may be of different tables.
func TestARowOfOtherColumnsIsRefused(t *testing.T) {
	c := callOf("select name from users where id = 1")
	d := describeName(t, c, usersFacts())
	for body, want := range map[string]string{
		`{"id":1,"name":"a\n"}`:  "D\x00\x00\x00\x0c\x00\x01\x00\x00\x00\x02a\n",
		`{"id":1,"name":null}`:   "D\x00\x00\x00\x0a\x00\x01\xff\xff\xff\xff",
		`{"id":1,"name":"null"}`: "D\x00\x00\x00\x0e\x00\x01\x00\x00\x00\x04null",

		`{"id":1,"name":2}`: "", `{"name":"a","id":1}`: "", `{"id":1}`: "", `{"id":1,"name":"a","more":1}`: "",
		`{"id":1,"name":`: "",
	} {
		if got, ok := c.Row(nil, d, []byte(body)); string(got) != want || ok != (want != "") {
			t.Errorf("%s: %q, %v; want %q", body, got, ok, want)
		}
	}
}

func TestAHitAllocatesNothing(t *testing.T) {
	c := callOf("select name from users where id = $1 limit 1", []byte("42"))
	ks := compile(t, "users", "u:{id:int}", true)
	d, body := describeName(t, c, usersFacts(), bind.OIDInt4), []byte(`{"id":42,"name":"Ada"}`)
	var key, out []byte
	allocations := testing.AllocsPerRun(100, func() {
		var keyOK, rowOK bool
		key, keyOK = c.Key(key[:0], ks)
		if out, rowOK = c.Row(c.Columns(out[:0], d), d, body); !keyOK || !rowOK || c.Check(d) != "" {
			t.Fatal("not answered")
		}
	})
	if allocations > 0 || string(key) != "u:42" {
		t.Errorf("%v allocations for the key %s", allocations, key)
	}
}

func FuzzParseIntTakesOnlyCanonicalText(f *testing.F) {
	for _, seed := range []string{
		"0", "-0", "042", "+1", "-", "9223372036854775807", "9223372036854775808", "-9223372036854775808",
		"-9223372036854775809", "9999999999999999999", "18446744073709551617",
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		want, err := strconv.ParseInt(text, 10, 64)
		canonical := err == nil && strconv.FormatInt(want, 10) == text
		if got, ok := parseInt([]byte(text)); ok != canonical || ok && got != want {
			t.Errorf("%q: %d, %v", text, got, ok)
		}
	})
}

func FuzzBinaryNumericKeepsTheValue(f *testing.F) {
	for _, seed := range []string{"0", "0.00", "-12345.678", "10000", "0.000010", "100000000.00000001"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		want, isNumber := new(big.Rat), len(text) < 1000 && json.Valid([]byte(text))
		out, ok := encodeNumeric(nil, &keyspace.Member{Text: []byte(text)}, bind.OIDNumeric, true)
		if !ok || !isNumber {
			return
		}
		want.SetString(text)
		word := func(i int) int { return int(int16(binary.BigEndian.Uint16(out[2*i:]))) }
		got := new(big.Rat)
		for i := range word(0) {
			term, _ := new(big.Rat).SetString(strconv.Itoa(word(4+i)) + "e" + strconv.Itoa(4*(word(1)-i)))
			got.Add(got, term)
		}
		if word(2) != 0 {
			got.Neg(got)
		}
		if got.Cmp(want) != 0 || word(0) > 0 && (word(4) == 0 || word(3+word(0)) == 0) {
			t.Errorf("%s: % x", text, out)
		}
	})
}

// A cache server may hold anything, and a client may send anything.
func FuzzAnswersAreWellFormed(f *testing.F) {
	f.Add("select name from users where id = $1 and 1=1 limit '1'", []byte("7"),
		`{"id":7,"name":"2024-01-02"}`, uint8(7))
	f.Add("select name from users where id = -7::int2", []byte{}, `{"id":7,"name":1.50}`, uint8(6))
	types := []uint32{
		bind.OIDBool, bind.OIDInt2, bind.OIDInt4, bind.OIDInt8, bind.OIDText, bind.OIDUUID, bind.OIDNumeric, bind.OIDDate, bind.OIDTimestamp, bind.OIDTimestamptz,
	}
	f.Fuzz(func(t *testing.T, sql string, param []byte, body string, choice uint8) {
		c, facts := callOf(sql, param), usersFacts()
		ks := compile(t, "users", "user:{id:int}", true)
		if c.Point == nil || !Candidate(ks, c.Point) {
			return
		}
		facts.Columns[1].Type = types[int(choice&15)%len(types)]
		c.Formats, c.Params.Formats = []int16{int16(choice >> 4 & 1)}, []int16{int16(choice >> 5 & 1)}
		d := describeName(t, c, facts, bind.OIDInt4)
		if _, ok := c.Key(nil, ks); !ok || c.Check(d) != "" {
			return
		}
		if row, ok := c.Row(nil, d, []byte(body)); ok && int(binary.BigEndian.Uint32(row[1:])) != len(row)-1 {
			t.Errorf("%q has a wrong length", row)
		}
	})
}
