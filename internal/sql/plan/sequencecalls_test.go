package plan

import (
	"fmt"
	"strings"
	"testing"
)

func TestSequenceCalls(t *testing.T) {
	for sql, want := range map[string]string{
		`select lastval, 'lastval()', mine.lastval()`:                 ``,
		`select pg_catalog."currval"('S."T"'::regclass)`:              `pg_catalog."currval"('S."T"'::regclass) s.T true true`,
		`select (select 1 from t where true), lastval()`:              `lastval()  true true`,
		`select from t where id = currval($1)`:                        `currval($1)  false false`,
		`insert into t values (nextval('a' || b)) returning 1`:        `nextval('a' || b)  false false`,
		`update t set n = currval(pg_get_serial_sequence('t', 'id'))`: `currval(pg_get_serial_sequence('t', 'id'))  true false`,
		`select currval('s'`:                                          ``,
	} {
		var got []string
		for _, c := range SequenceCalls([]byte(sql), false) {
			got = append(got, fmt.Sprintf("%s %s %t %t", sql[c.Start:c.Close+1], c.Sequence, c.Constant, c.InResult))
		}
		if strings.Join(got, "; ") != want {
			t.Errorf("%s: got %q, want %q", sql, got, want)
		}
	}
}
