package backend

import (
	"strconv"
	"testing"

	"ringside/internal/sql/wire"
)

func TestASessionDropsTheStatementsUsedLeastRecently(t *testing.T) {
	key := func(i int) wire.Key { return wire.KeyOf([]byte(strconv.Itoa(i)), nil, "") }
	var s preparedSet
	for i := range maxPrepared {
		s.add(key(i), 1)
	}
	s.get(key(0))
	s.add(key(maxPrepared), 1)
	if s.get(key(0)) == nil || s.get(key(1)) != nil || len(s.unwanted) != 1 {
		t.Errorf("%d statements are to be closed, and not the oldest", len(s.unwanted))
	}
	if s.add(key(-1), maxPreparedText); len(s.byKey) != 1 {
		t.Errorf("%d statements are kept beside one that fills the memory", len(s.byKey)-1)
	}
}
