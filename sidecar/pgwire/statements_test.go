package pgwire

import (
	"maps"
	"slices"
	"testing"

	"ringside/internal/sql/exec"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
)

func TestRevertingStatements(t *testing.T) {
	a, b := &exec.Statement{}, &exec.Statement{}
	a.SQL, b.SQL = []byte("a"), []byte("bb")
	var s statements
	s.set("x", a)
	final := s.version()
	s.commit()
	s.set("", a)
	before := s.version()
	s.set("y", b)
	s.freeNamed()
	s.set("", b)
	s.revert(before)
	if names := slices.Collect(maps.Keys(s.named)); !slices.Equal(names, []string{"x"}) || s.unnamed != a || s.size != 2 {
		t.Errorf("after the revert: names %v, unnamed %s, size %d", names, s.unnamed.SQL, s.size)
	}
	if s.revert(final - 1); s.get([]byte("x")) != a || s.unnamed != nil {
		t.Error("a revert has not stopped at the commit")
	}
}

// Guards P6.
func TestPreparedStatementsAreBounded(t *testing.T) {
	var s statements
	s.set("a", &exec.Statement{Statement: wire.Statement{SQL: []byte("select 1")}})
	for _, test := range []struct {
		cfg  Config
		want string
	}{
		{Config{MaxStatements: 2, MaxMessage: 18}, ""},
		{Config{MaxStatements: 1, MaxMessage: 18}, sqlerr.LimitExceeded},
		{Config{MaxStatements: 2, MaxMessage: 17}, sqlerr.LimitExceeded},
	} {
		if err := s.checkNewName([]byte("b"), len("select 2"), &test.cfg); sqlerr.StateOf(err) != test.want {
			t.Errorf("within %d statements and %d bytes: %v", test.cfg.MaxStatements, test.cfg.MaxMessage, err)
		}
	}
}
