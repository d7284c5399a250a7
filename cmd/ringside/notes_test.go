package main

import (
	"fmt"
	"slices"
	"testing"
)

func TestFrequentNotesDoNotHideARareOne(t *testing.T) {
	const rare = "shard s2 needs about 5 GiB of disk"
	frequent := func(count int) (notes []string) {
		for i := range count {
			notes = append(notes, fmt.Sprintf("index i%d lacks the shard key of t%[1]d", i))
		}
		return notes
	}
	for _, c := range []struct{ notes, want []string }{
		{nil, nil},
		{[]string{"", "short"}, []string{"", "short"}},
		{frequent(manyNotes), frequent(manyNotes)},
		{slices.Insert(frequent(100), 50, rare), append(frequent(3), "and 97 more like that, which --json lists", rare)},
	} {
		if got := abridgeNotes(c.notes, "--json"); !slices.Equal(got, c.want) {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}
