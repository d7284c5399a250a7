package sqlstats

import (
	"cmp"
	"slices"
)

const (
	// halfLife is the number of a shape's lookups after which its earlier misses count half.
	halfLife = 256
	// A table is named if it has caused leastMisses of the recent misses, and one in every leastShare.
	leastMisses = 5
	leastShare  = 4
)

// missCauses counts a shape's recent misses by the table whose write has caused them. It does not allocate.
type missCauses struct {
	lookups int // since the counts were last halved
	misses  int // also those that no write has caused
	tables  [leastShare]tableMisses
}

type tableMisses struct {
	name   string
	misses int
}

// add counts a record that has a lookup. Hits age the counts too, so a table is forgotten once its writes have stopped.
func (c *missCauses) add(r *Record) {
	if r.Lookup == Miss {
		c.misses++
		c.count(tableMisses{r.InvalidatedBy, 1})
	}
	c.lookups++
	if c.lookups < halfLife {
		return
	}
	c.lookups = 0
	c.misses /= 2
	for i := range c.tables {
		c.tables[i].misses /= 2
	}
}

// count adds to a table's misses. A new table replaces the one with the fewest, so no count is ever too high.
func (c *missCauses) count(more tableMisses) {
	if more.name == "" {
		return
	}
	fewest := &c.tables[0]
	for i := range c.tables {
		table := &c.tables[i]
		if table.name == more.name {
			table.misses += more.misses
			return
		}
		if table.misses < fewest.misses {
			fewest = table
		}
	}
	*fewest = more
}

func (c *missCauses) merge(more *missCauses) {
	c.misses += more.misses
	for _, table := range more.tables {
		c.count(table)
	}
}

// leading returns the table that has caused most misses, or "" if those are few.
func (c *missCauses) leading() string {
	most := slices.MaxFunc(c.tables[:], func(a, b tableMisses) int { return cmp.Compare(a.misses, b.misses) })
	if most.misses < leastMisses || most.misses*leastShare < c.misses {
		return ""
	}
	return most.name
}
