package sqlstats

import (
	"reflect"
	"testing"
	"time"
)

func TestMergeAddsUpTheLoops(t *testing.T) {
	loop := func(n int) Snapshot {
		s := Snapshot{
			Users:  []User{{Name: "app", Clients: n, Waiting: n}},
			Pools:  []Pool{{Shard: "s1", User: "app", InUse: n, OldestWait: time.Duration(n)}},
			Limits: map[string]int{"s1": 9, "s2": n},
		}
		s.Total.Queries, s.Total.WaitTime, s.Total.Statements.ByRoute[Refused].Counts[2] = uint64(n), time.Duration(n), uint64(n)
		return s
	}
	want := loop(3)
	want.Pools[0].OldestWait, want.Limits["s2"], want.SessionLimit = 2, 2, 11
	if got := Merge([]Snapshot{loop(1), loop(2)}); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v\nwant %+v", got, want)
	}
}

func TestMergeShapes(t *testing.T) {
	shape := func(id, calls uint64, state string) Shape {
		return Shape{ID: id, Sums: Sums{Calls: calls, Longest: time.Duration(calls), State: state}}
	}
	got := MergeShapes([]Shapes{
		{All: Sums{Calls: 1}, Kept: []Shape{shape(1, 1, "")}},
		{All: Sums{Calls: 6}, Kept: []Shape{shape(2, 4, ""), shape(1, 2, "23505")}},
	})
	want := Shapes{All: Sums{Calls: 7}, Kept: []Shape{shape(1, 3, "23505"), shape(2, 4, "")}}
	if want.Kept[0].Longest = 2; !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v\nwant %+v", got, want)
	}
}

func TestTheNewestReasonForThePrimaryIsShown(t *testing.T) {
	older, newer := Reason{"lags", 1}, Reason{"is no standby", 2}
	for _, order := range [][2]Reason{{older, newer}, {newer, older}, {newer, {}}} {
		sums := Sums{NotOnReplica: order[0]}
		sums.merge(Sums{NotOnReplica: order[1]})
		if sums.NotOnReplica != newer {
			t.Errorf("%v: got %v, want %v", order, sums.NotOnReplica, newer)
		}
	}
}
