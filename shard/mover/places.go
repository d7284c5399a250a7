package mover

import (
	"slices"

	"ringside/shard"
	"ringside/shard/catalog"
)

// This file decides which of the open parts a driver runs.

const (
	partsAtOnce = 3
	// pacedPartsAtOnce leaves a move with a rate a part to copy while others are cut over and wait out their grace.
	pacedPartsAtOnce = 4
)

// mayHoldViews reports whether the journal leaves it possible that a part keeps its shards at their views. A part that
// deletes its rows has let them go.
func mayHoldViews(p catalog.Part) bool {
	return p.State == catalog.PartRunning && p.Step != shard.MoveClean.String()
}

// hasPlace reports whether a driver that runs so many parts starts p too. A part that may hold views is resumed
// whatever their number, since all others may wait for it:
//
//  1. Part 5 holds the views of two shards for its cut-over, and the driver dies.
//  2. The next driver fills its places with parts 1 to 4, which were set aside or overtaken by parts with a rate.
//  3. Each of them waits for those views, and so keeps its place for good.
func hasPlace(p catalog.Part, running int) bool {
	switch {
	case mayHoldViews(p):
		return true
	case p.Pace > 0:
		return running < pacedPartsAtOnce
	}
	return running < partsAtOnce
}

// holdersFirst orders open parts so that those which may hold views come before all others. They then count against
// the places, and a change of drivers does not add to the connections.
func holdersFirst(parts []catalog.Part) []catalog.Part {
	holders := slices.DeleteFunc(slices.Clone(parts), func(p catalog.Part) bool { return !mayHoldViews(p) })
	others := slices.DeleteFunc(slices.Clone(parts), mayHoldViews)
	return append(holders, others...)
}
