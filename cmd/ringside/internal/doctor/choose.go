package doctor

import (
	"cmp"
	"maps"
	"slices"

	"ringside/internal/check"
	"ringside/internal/rehearsal"
	"ringside/sidecar/admin"
)

const (
	// refined is how many of the cheapest candidates are refined, besides the one that the schema suggests.
	refined = 2
	// A table is left at home, or another key is chosen, only for a gain in cost. A smaller one justifies a copy.
	gain, copyGain = 0.01, 0.002
	// largestCopy bounds the tables that are proposed as reference tables for the sake of statements, in bytes.
	largestCopy = 64 << 20
)

// layout returns the layout to propose for a database; nil if there is none, or it is too late, since rows are spread.
func (f *facts) layout(db *database) *layout {
	if !f.mayPropose(db) {
		return nil
	}
	s := f.schemaOf(db)
	candidates := s.candidates()
	switch record := f.machine.record; {
	case len(candidates) == 0:
		return nil
	case !f.machine.running:
		candidates[0].rehearsal = rehearsal.Missing("no sidecar runs here, and only sidecars record statements")
	case record.err != nil:
		candidates[0].rehearsal = rehearsal.Missing("the sidecar has not given its statements: " + record.err.Error())
	case len(record.Forms) == 0:
		candidates[0].rehearsal = rehearsal.Missing(rehearsal.NothingRecorded)
	default:
		described := rehearsal.Database{Catalog: *db.defs.Code, Views: db.contents.views}
		c := chooser{
			schema: s, recorded: rehearsal.LayoutOf(f.topology), uncopyable: uncopyable(db, s),
			workload: rehearsal.New(record.StatementForms, described, f.topology.Format()),
		}
		return c.choose(candidates)
	}
	return candidates[0]
}

// uncopyable returns the tables that are too large to be reference tables, or cannot be.
func uncopyable(db *database, s *schema) map[*table]bool {
	var all check.Layout
	unfit := map[*table]bool{}
	for _, t := range s.tables {
		all.Reference = append(all.Reference, check.Reference{Table: t.Plain(), Planned: true})
		unfit[t] = s.bytes[t] > largestCopy
	}
	for _, x := range check.Findings(db.defs, all) {
		if x.Blocks() && x.Other == "" {
			unfit[db.defs.Find(x.Table)] = true
		}
	}
	return unfit
}

// chooser ranks layouts by rehearsals. Pure.
type chooser struct {
	*schema
	workload   *rehearsal.Workload
	recorded   rehearsal.Layout // that the cluster has
	uncopyable map[*table]bool
	writes     map[string]float64 // see rehearsal.Workload.Writes
}

// choose returns the cheapest layout that relieves the home shard. If none does, it keeps the key that the schema
// suggests, which is that of the first candidate: the cheapest layout would then be one of tables that nothing uses.
func (c *chooser) choose(candidates []*layout) *layout {
	suggested, others := candidates[0], slices.Clone(candidates[1:])
	if c.rehearse(suggested).Missing != "" {
		return suggested
	}
	c.writes = c.workload.Writes(c.placements(suggested))
	slices.SortStableFunc(others, func(a, b *layout) int { return cmp.Compare(c.cost(a), c.cost(b)) })
	best := c.refine(suggested)
	for _, l := range others[:min(len(others), refined)] {
		if l = c.refine(l); c.cost(l) < c.cost(best)-gain {
			best = l
		}
	}
	if !c.rehearse(best).Relieves {
		return c.dropCopies(c.addCopies(suggested))
	}
	return best
}

func (c *chooser) rehearse(l *layout) *admin.Rehearsal {
	if l.rehearsal == nil {
		l.rehearsal = c.workload.Report(c.placements(l))
	}
	return l.rehearsal
}

func (c *chooser) placements(l *layout) rehearsal.Layout {
	all := maps.Clone(c.recorded)
	for t := range l.reference {
		all[t.Plain()] = ""
	}
	for t, column := range l.sharded {
		all[t.Plain()] = column
	}
	return all
}

// cost is the load of the busier shard, with surcharges for what the application would have to change. A refusal breaks
// a feature, however rare the statement is. A write of a reference table costs more than its queries: it commits in two
// phases, and fails while any shard is down.
func (c *chooser) cost(l *layout) float64 {
	const perRefusedCall, perCopiedWrite, perChange = 5, 5, 2 * gain
	r := c.rehearse(l)
	cost := max(r.HomeLoad, r.OtherLoad) + perRefusedCall*r.Refused + perChange*float64(len(r.Refusals)+len(l.blocking))
	for _, t := range c.tables {
		if l.reference[t] {
			cost += perCopiedWrite * c.writes[t.Plain()]
		}
	}
	return cost
}

// refine finds the tables that are better left at home, or made reference tables.
func (c *chooser) refine(l *layout) *layout {
	l = c.addCopies(l)
	for _, t := range c.tables {
		if _, placed := c.placed[t]; placed || !l.shards(t) {
			continue
		}
		for _, wanted := range []wish{stayHome, beCopied} {
			if next := c.with(l, t, wanted); c.cost(next) < c.cost(l)-gain {
				l = next
			}
		}
	}
	return c.dropCopies(l)
}

// addCopies makes reference tables of all that statements use with sharded ones. One at a time would gain nothing for a
// statement that uses two of them.
func (c *chooser) addCopies(l *layout) *layout {
	companions := c.workload.Companions(c.placements(l))
	for _, t := range c.tables {
		if companions[t.Plain()] && !l.shards(t) && !l.reference[t] {
			l = c.with(l, t, beCopied)
		}
	}
	return l
}

// dropCopies leaves those tables at home whose copies are not worth their writes.
func (c *chooser) dropCopies(l *layout) *layout {
	for _, t := range c.tables {
		if l.wishes[t] != beCopied {
			continue
		}
		if next := c.with(l, t, stayHome); c.cost(next) < c.cost(l)+copyGain {
			l = next
		}
	}
	c.rehearse(l)
	return l
}

// with returns the layout with another wish for a table, or l itself if foreign keys or the table do not allow that.
func (c *chooser) with(l *layout, t *table, wanted wish) *layout {
	wishes := map[*table]wish{}
	maps.Copy(wishes, l.wishes)
	wishes[t] = wanted
	next := c.layOut(l.columns, wishes)
	for copied := range next.reference {
		if !l.reference[copied] && c.uncopyable[copied] {
			return l
		}
	}
	for blocking := range next.blocking {
		if !l.blocking[blocking] {
			return l
		}
	}
	if len(next.sharded) == 0 {
		return l
	}
	return next
}
