package sqlstats

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"
	"unicode/utf8"
)

func heapInUse() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// Promise P6. The shapes that matter stay, although each of them comes only once in a long while.
func TestManyShapesTakeBoundedMemory(t *testing.T) {
	var table Table
	add := func(text string, r Record) {
		r.Shape = table.Shape([]byte(text))
		table.Add(&r)
	}
	waiting := table.Shape([]byte("runs while the others come"))
	add("slow", Record{Took: time.Minute})
	add("fails", Record{State: "23505"})
	for range 5 {
		add("frequent", Record{})
	}
	n, padding, before := 20_000, strings.Repeat("é", textHead+textTail), heapInUse()
	for i := range n {
		add(fmt.Sprint("select c", i, padding), Record{Took: time.Microsecond, Route: Refused, Reason: fmt.Sprint(i, padding)})
		if i > n/2 && i%(keptShapes/2) == 0 {
			add("new", Record{})
		}
	}
	table.Add(&Record{Shape: waiting})
	grown := heapInUse() - before
	t.Logf("%d shapes have left %d KiB", n, grown>>10)
	shapes, calls := table.Copy(), map[string]uint64{}
	if grown > 3<<20 || len(shapes.Kept) > maxShapes {
		t.Errorf("%d shapes in %d bytes", len(shapes.Kept), grown)
	}
	for _, s := range shapes.Kept {
		if calls[s.Text] = s.Calls; !utf8.ValidString(s.Text) {
			t.Fatalf("%q is cut within a character", s.Text)
		}
	}
	fresh := uint64(n/keptShapes - 1)
	for text, want := range map[string]uint64{"slow": 1, "fails": 1, "frequent": 5, "new": fresh, waiting.Text: 1} {
		if calls[text] != want {
			t.Errorf("%q has %d calls, want %d", text, calls[text], want)
		}
	}
	if want := uint64(n) + fresh + 8; shapes.All.Calls != want {
		t.Errorf("%d calls in all, want %d", shapes.All.Calls, want)
	}
}

func TestAShapeSumsItsRecords(t *testing.T) {
	var table Table
	first, second := table.Shape([]byte("select ?")), table.Shape([]byte("select ?")) // neither is in the table yet
	for _, r := range []Record{
		{Shape: first, Route: OneShard, Lookup: Miss, Took: 5, Rows: 2},
		{Shape: second, Route: Cache, Lookup: Hit, Took: 1, Saved: 5, Rows: 2},
		{Shape: first, Route: OneShard, Took: 3, Rows: 1, Reason: "it is in a transaction"},
		{Shape: first, Route: OneShard, Continued: true, Took: 2, Rows: 1},
		{Shape: second, Route: Refused, State: "0A000", Reason: "it needs two shards"},
	} {
		table.Add(&r)
	}
	want := Sums{
		Calls: 4, Errors: 1, Rows: 6, Hits: 1, Misses: 1, Time: 11, Longest: 5, Saved: 5,
		ByRoute: [Routes]uint64{Cache: 1, OneShard: 2, Refused: 1},
		State:   "0A000", Refusal: "it needs two shards", Bypass: "it is in a transaction",
	}
	if kept := table.Copy().Kept; len(kept) != 1 || kept[0].Sums != want {
		t.Errorf("%+v, want one with %+v", kept, want)
	}
}
