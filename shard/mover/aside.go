package mover

import (
	"cmp"
	"errors"
	"slices"

	"ringside/shard/catalog"
)

// errAside says that a part's rows have moved, but that an open transaction locks one that is to be deleted. That may
// last, so the part leaves its place to the next one, and is run again later.
var errAside = errors.New("the part is set aside")

// asideParts are the parts that have left with errAside, in that order.
type asideParts []*part

func (a asideParts) ids() (ids []int64) {
	for _, p := range a {
		ids = append(ids, p.spec.ID)
	}
	return ids
}

// last orders open parts so that these come after all others, the one that has waited longest first.
func (a asideParts) last(parts []catalog.Part) []catalog.Part {
	ids := a.ids()
	return slices.SortedStableFunc(slices.Values(parts), func(x, y catalog.Part) int {
		return cmp.Compare(slices.Index(ids, x.ID), slices.Index(ids, y.ID))
	})
}

// take removes a part and returns it; nil if it is not one of these.
func (a *asideParts) take(id int64) *part {
	i := slices.Index(a.ids(), id)
	if i < 0 {
		return nil
	}
	p := (*a)[i]
	*a = slices.Delete(*a, i, i+1)
	return p
}
