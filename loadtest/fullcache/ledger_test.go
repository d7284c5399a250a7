package main

import (
	"slices"
	"testing"
)

// A read is wrong if it returns what an acknowledged write had replaced before the read was sent, or what nobody wrote.
func TestLedgerJudgesReads(t *testing.T) {
	const key, size = 7, 100
	value := func(key, version uint32) []byte { return newLedger(0, size).appendValue(nil, write{key, version}) }
	for _, c := range []struct {
		name          string
		before, since []bool // whether each write was acknowledged: before the read was sent, and while it ran
		read          []byte
		wrong         bool
	}{
		{name: "the last value", before: []bool{true, true}, read: value(key, 2)},
		{name: "a replaced or deleted value", before: []bool{true, true}, read: value(key, 1), wrong: true},
		{name: "the old value beside a write", before: []bool{true}, since: []bool{true}, read: value(key, 1)},
		{name: "the new value beside a write", before: []bool{true}, since: []bool{true}, read: value(key, 2)},
		{name: "the old value after a failed write", before: []bool{true, false}, read: value(key, 1)},
		{name: "a failed write that came late", before: []bool{false, true}, read: value(key, 1)},
		{name: "a value older than a failed write", before: []bool{true, false, true}, read: value(key, 1), wrong: true},
		{name: "a future value", before: []bool{true}, read: value(key, 2), wrong: true},
		{name: "another key's value", before: []bool{true}, read: value(key+1, 1), wrong: true},
		{name: "a part of the value", before: []bool{true}, read: value(key, 1)[:size-1], wrong: true},
		{name: "two values mixed", before: []bool{true, true}, wrong: true,
			read: slices.Concat(value(key, 2)[:size/2], value(key, 1)[size/2:])},
		{name: "an empty value", before: []bool{true}, wrong: true},
	} {
		l := newLedger(key, size)
		writes := func(acked []bool) {
			for _, ok := range acked {
				w, _ := l.begin(key)
				l.end(w, ok)
			}
		}
		writes(c.before)
		floor := l.floor(key)
		writes(c.since)
		if err := l.check(key, floor, c.read); (err != nil) != c.wrong {
			t.Errorf("%s: got %v, want wrong: %v", c.name, err, c.wrong)
		}
	}
}

func TestAKeyHasOneWriteAtATime(t *testing.T) {
	l := newLedger(1, 100)
	first, _ := l.begin(1)
	if _, ok := l.begin(1); ok {
		t.Error("a second write begins beside the first")
	}
	l.end(first, false)
	if _, ok := l.begin(1); !ok {
		t.Error("no write begins after the first has ended")
	}
}
