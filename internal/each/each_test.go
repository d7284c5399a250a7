package each

import (
	"slices"
	"strconv"
	"sync"
	"testing"
)

func isOdd(n int) bool { return n%2 == 1 }

func TestResultsKeepTheOrderOfTheList(t *testing.T) {
	list := []int{2, 3, 1}
	if got := Map(list, strconv.Itoa); !slices.Equal(got, []string{"2", "3", "1"}) {
		t.Errorf("Map: %v", got)
	}
	if got := Filter(list, isOdd); !slices.Equal(got, []int{3, 1}) {
		t.Errorf("Filter: %v", got)
	}
	if got, ok := Find(list, isOdd); got != 3 || !ok {
		t.Errorf("Find: %v, %v", got, ok)
	}
	if got := Count(list, isOdd); got != 2 {
		t.Errorf("Count: %v", got)
	}
	if got := AppendNew(list, 5, 3, 5, 4); !slices.Equal(got, []int{2, 3, 1, 5, 4}) {
		t.Errorf("AppendNew: %v", got)
	}
}

// JSON and PostgreSQL tell an empty list from nil.
func TestMapOfNothingIsEmptyAndFilterIsNil(t *testing.T) {
	if Map(nil, isOdd) == nil {
		t.Error("Map returned nil")
	}
	if got := Filter([]int{2}, isOdd); got != nil {
		t.Errorf("Filter: %#v", got)
	}
}

func TestParallelCallsAllRunAtOnce(t *testing.T) {
	var begun sync.WaitGroup
	begun.Add(3)
	got := ParallelMap([]int{2, 3, 1}, func(n int) int {
		begun.Done()
		begun.Wait()
		return -n
	})
	if !slices.Equal(got, []int{-2, -3, -1}) {
		t.Errorf("ParallelMap: %v", got)
	}
}
