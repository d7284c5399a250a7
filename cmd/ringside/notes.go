package main

import (
	"fmt"
	"slices"
	"strings"
)

// Of more than manyNotes notes of one kind, only shownNotes are printed.
const manyNotes, shownNotes = 16, 3

// abridgeNotes groups notes by their kind, and counts those that it leaves out. lister is what prints them all.
// A large schema has the same note for hundreds of tables and keys, which would hide a rare one.
func abridgeNotes(notes []string, lister string) (shown []string) {
	var kinds [][]string
	for _, note := range notes {
		i := slices.IndexFunc(kinds, func(kind []string) bool { return differInNames(kind[0], note) })
		if i < 0 {
			i, kinds = len(kinds), append(kinds, nil)
		}
		kinds[i] = append(kinds[i], note)
	}
	for _, kind := range kinds {
		if len(kind) > manyNotes {
			more := fmt.Sprintf("and %d more like that, which %s lists", len(kind)-shownNotes, lister)
			kind = append(kind[:shownNotes], more)
		}
		shown = append(shown, kind...)
	}
	return shown
}

// differInNames reports whether two notes have equally many words, and differ in at most a third of them.
func differInNames(a, b string) bool {
	ofA, ofB := strings.Fields(a), strings.Fields(b)
	if len(ofA) != len(ofB) {
		return false
	}
	different := 0
	for i := range ofA {
		if ofA[i] != ofB[i] {
			different++
		}
	}
	return 3*different <= len(ofA)
}
