package commit

import (
	"bytes"
	"encoding/hex"
	"slices"
	"strings"
	"testing"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
	"ringside/internal/sql/wire"
)

func TestKeysAreGuessedFromWhereTheyWereLastTime(t *testing.T) {
	var none bind.Params
	of := func(sql string, params bind.Params) Operands {
		var text syntax.Scanned
		if _, err := new(syntax.Scanner).Next([]byte(sql), &text); err != nil {
			t.Fatal(err)
		}
		return operandsOf(&text, &params)
	}
	keys := func(texts string) []keyNotice { // between spaces and commas
		if texts == "" {
			return nil
		}
		var notices []keyNotice
		for key := range strings.FieldsSeq(texts) {
			columns := strings.Split(key, ",")
			for i := range columns {
				columns[i] = hex.EncodeToString([]byte(columns[i]))
			}
			notices = append(notices, keyNotice{"RS101", "reporter", strings.Join(columns, ",")})
		}
		return notices
	}
	binaries := func(oid uint32, value []byte) Operands {
		return of("delete from t where id = $1", bind.Params{Types: []uint32{oid}, Formats: []int16{1}, Values: [][]byte{value}})
	}
	for name, c := range map[string]struct {
		last, next     Operands
		reported, want string
	}{
		"a condition behind an equal value": {
			of("update t set n = 7 where id = 7", none), of("update t set n = 1 where id = 8", none), "7", "8"},
		"two columns and two rows": {
			of("insert into t values (1, 'a'), (2, 'b')", none), of("insert into t values (3, 'c'), (4, 'd')", none),
			"a,1 b,2", "c,3 d,4"},
		"a key that the statement lacks": {
			of("update t set n = 1 where name = 'a'", none), of("update t set n = 1 where name = 'b'", none), "7", ""},
		"binary integers": {binaries(wire.OIDInt8, wire.Int8(7)), binaries(wire.OIDInt4, wire.Int4(1<<32-2)), "7", "-2"},
		"binary uuids": {binaries(2950, make([]byte, 16)), binaries(2950, bytes.Repeat([]byte{0xab}, 16)),
			"00000000-0000-0000-0000-000000000000", "abababab-abab-abab-abab-abababababab"},
		"fewer operands than before": {binaries(wire.OIDInt8, wire.Int8(7)), nil, "7", ""},
	} {
		if got := c.next.at(c.last.placesOf(keys(c.reported))); !slices.Equal(got, keys(c.want)) {
			t.Errorf("%s: got %v, want %v", name, got, keys(c.want))
		}
	}
}
