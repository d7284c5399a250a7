package bind

import (
	"slices"

	"ringside/internal/pgcatalog"
)

// Cached results use the proof of proof.go with two differences. Each column of a mention is an access of its own, and
// each access has a set K of its own, which includes those of the accesses that it follows from. The result stays the
// same with all filters at once. So a row that fails any one filter of each of its table's mentions cannot change it.

// MaxValues bounds the values of a Confinement.
const MaxValues = 32

// Confinement says that only those rows of a mention matter whose Column has one of a few values.
type Confinement struct {
	Column string

	proof Proof
	// doubtful are its parameters that another of their uses may give a type with another equality, such as char(n).
	doubtful []int32
}

// Narrowing is the question of Outline.Narrow.
type Narrowing struct {
	Path     []string
	Mentions []Name // as for Prove
	// Relations has all that the mentions stand for. A column whose Type is 0 confines nothing.
	Relations map[Name][]pgcatalog.Column
	// ParamUses says how often the statement has each parameter, by its number.
	ParamUses map[int32]int
}

// Mention is the answer of Outline.Narrow for one mention.
type Mention struct {
	Relation Name // with its schema
	By       []Confinement
}

// Narrow finds the columns that confine each mention of a SELECT.
func (o *Outline) Narrow(n Narrowing) []Mention {
	schema := &Schema{sharded: true, relations: map[Name]*relation{}}
	for name, columns := range n.Relations {
		schema.relations[name] = &relation{row: &pgcatalog.Relation{Columns: columns}}
	}
	p := o.newProver(schema, n.Path)
	p.narrows = true
	p.solve(o.root)

	mentions := make([]Mention, len(n.Mentions))
	for i, name := range n.Mentions {
		mentions[i].Relation, _ = resolve(schema.relations, n.Path, name)
	}
	if p.steps < 0 {
		return mentions
	}
	typed := p.typedUses()
	for _, a := range p.accesses {
		if !a.confined {
			continue
		}
		c := Confinement{Column: a.table.Column, proof: Proof{keys: a.keys}}
		for _, k := range a.keys {
			if param := k.operand.param; n.ParamUses[param] > max(typed[param], 1) {
				c.doubtful = append(c.doubtful, param)
			}
		}
		mentions[a.mention].By = append(mentions[a.mention].By, c)
	}
	return mentions
}

// columnAccesses is prover.table for Narrow.
func (p *prover) columnAccesses(it *item, r *relation) []column {
	if r == nil || r.row == nil || !p.spend(len(r.row.Columns)) {
		return unknownColumns
	}
	columns := make([]column, len(r.row.Columns))
	for i, c := range r.row.Columns {
		columns[i].name = c.Name
		if key := keyTypeOf(c); key.isInteger() || key.isText() || key.class == uuidClass {
			a := &access{relation: &relation{table: &Table{ShardedTable{Column: c.Name}, key}}, mention: it.mention}
			p.accesses = append(p.accesses, a)
			columns[i].value = lineage{{access: a, via: p.nextSource}}
		}
	}
	return columns
}

// paramUse is a parameter that is compared with one access, and the class that this gives it unless it has a type.
type paramUse struct {
	operand *Operand
	class   valueClass
}

// noteParamUse takes the two sides of an equality.
func (p *prover) noteParamUse(left, right lineage) {
	if !p.narrows || len(left) != 1 || len(right) != 1 || left[0].access == nil || right[0].operand == nil {
		return
	}
	use := paramUse{right[0].operand, left[0].keyType().class}
	if casts := use.operand.casts; len(casts) > 0 {
		use.class = casts[0].class
	}
	p.paramUses = append(p.paramUses, use)
}

// typedUses counts, for each parameter, the uses that would give it the same class as the first known one.
func (p *prover) typedUses() map[int32]int {
	counts, classes, seen := map[int32]int{}, map[int32]valueClass{}, map[*Operand]bool{}
	for _, use := range p.paramUses {
		param := use.operand.param
		if counts[param] == 0 {
			classes[param] = use.class
		}
		if !seen[use.operand] && classes[param] == use.class {
			counts[param]++
		}
		seen[use.operand] = true
	}
	return counts
}

// Values returns the values of a confinement for the statement of the last Reset, in the memory of keys. It fails if
// there is none, if there are more than MaxValues, or if one is not understood.
func (r *KeyReader) Values(keys []Key, c *Confinement) ([]Key, bool) {
	for _, k := range c.proof.keys {
		param := k.operand.param
		if param == 0 || r.params == nil || r.params.hasType(int(param)-1) {
			continue
		}
		if r.params.IsBinary(int(param)-1) || slices.Contains(c.doubtful, param) {
			return keys[:0], false
		}
	}
	keys, _ = r.Keys(keys, &c.proof)
	return keys, len(keys) > 0 && len(keys) <= MaxValues
}
