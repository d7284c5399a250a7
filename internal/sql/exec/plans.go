package exec

import (
	"bytes"
	"slices"
	"strconv"

	"ringside/internal/each"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/syntax"
)

const (
	// planMemory bounds the kept plans of all clients, and maxPlan each of them, in bytes.
	planMemory = 16 << 20
	maxPlan    = 256 << 10
	// maxVariants bounds the plans of one shape.
	maxVariants = 8
)

// planSource is what a plan was made for, besides the shape of its statement.
type planSource struct {
	schema   *bind.Schema
	path     []string
	parsing  string   // see Call
	declared []uint32 // the types of the parameters
}

func (a planSource) equal(b planSource) bool {
	return a.schema == b.schema && a.parsing == b.parsing && slices.Equal(a.path, b.path) &&
		slices.Equal(a.declared, b.declared)
}

// plans keeps the scatter plans of statements. It knows nothing of DDL that the schema lacks, so an execution has the
// home shard confirm what its plan rests on, in the round trip that runs the plan (scattered.confirm).
type plans struct {
	byShape map[*plan.Statement][]*prepared // the oldest first
	schema  *bind.Schema                    // of all of them, so that they keep no further ones in memory
	size    int
	kept    uint64 // so far
}

func (p *prepared) size() int { return p.Size() + len(p.text) + 4*len(p.result) + 512*len(p.parts) }

// find returns nil if no plan is kept for the statement.
func (c *plans) find(st *Statement, source planSource) *prepared {
	fits := func(p *prepared) bool { return p.source.equal(source) && p.Fits(&st.Scanned) }
	p, _ := each.Find(c.byShape[st.Plan], fits)
	return p
}

// keep enters a plan that has not been used yet. described is the home shard's description of the statement.
func (c *plans) keep(st *Statement, source planSource, described *Cursor, p *prepared) {
	if !st.Plan.Cacheable || p.Size()+len(st.Scanned.Text) > maxPlan {
		return
	}
	c.kept++
	p.source, p.types, p.result = source, described.types, described.description
	if mayBeNamed(st, len(p.types)) && len(p.Lookups) == 0 { // a generic plan could not use their keys
		p.text, p.id = bytes.Clone(st.Scanned.Text), "part "+strconv.FormatUint(c.kept, 10)
	}
	if variants := c.byShape[st.Plan]; len(variants) == maxVariants {
		c.forget(st, variants[0])
	}
	if c.schema != source.schema || c.size+p.size() > planMemory {
		c.byShape, c.schema, c.size = map[*plan.Statement][]*prepared{}, source.schema, 0
	}
	c.byShape[st.Plan], c.size = append(c.byShape[st.Plan], p), c.size+p.size()
}

// mayBeNamed reports whether a server runs the parts of a statement alike if it keeps them prepared. It would read a
// string such as 'today' only once. And it may go over to a generic plan for parameters, which only a client that
// prepares its statement has asked for.
func mayBeNamed(st *Statement, parameters int) bool {
	return (st.Named || parameters == 0) && !slices.ContainsFunc(st.Scanned.Literals, func(l syntax.Literal) bool {
		return l.Kind != syntax.IntegerLiteral && l.Kind != syntax.DecimalLiteral
	})
}

// forget drops a plan, if it is kept.
func (c *plans) forget(st *Statement, p *prepared) {
	variants := c.byShape[st.Plan]
	if i := slices.Index(variants, p); i >= 0 {
		if c.byShape[st.Plan], c.size = slices.Delete(variants, i, i+1), c.size-p.size(); len(variants) == 1 {
			delete(c.byShape, st.Plan)
		}
	}
}
