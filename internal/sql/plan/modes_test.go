package plan

import (
	"testing"

	"ringside/internal/sql/syntax"
)

func TestTheModesThatAStatementNames(t *testing.T) {
	for sql, want := range map[string]Modes{
		"begin": {},
		"begin read only, isolation level serializable":             {Isolation: HigherIsolation, Access: ReadOnly},
		"start transaction read only, read write":                   {Access: ReadWrite},
		"set transaction isolation level read uncommitted":          {Isolation: ReadCommitted},
		"set transaction isolation level repeatable read read only": {Isolation: HigherIsolation, Access: ReadOnly},
		"set local transaction_isolation = 'Read Committed'":        {Isolation: ReadCommitted},
		"set transaction_read_only = 'True'":                        {Access: ReadOnly},
		"set transaction_read_only = 1":                             {Access: ReadOnly},
		"set transaction_read_only = off":                           {Access: ReadWrite},
		"set transaction snapshot '00000003-0000001B-1'":            {ImportsSnapshot: true},
		"set session characteristics as transaction read only":      {},
		"set default_transaction_read_only = on":                    {},
	} {
		var text syntax.Scanned
		if _, err := new(syntax.Scanner).Next([]byte(sql), &text); err != nil {
			t.Fatal(err)
		}
		st := Analyze(&text)
		if st.Modes != want {
			t.Errorf("%s: got %+v, want %+v", sql, st.Modes, want)
		}
		if len(text.Literals) > 0 && !want.ImportsSnapshot && st.Cacheable {
			t.Errorf("%s: its modes would stand for another literal too", sql)
		}
	}
}
