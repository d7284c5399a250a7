package bind

import (
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/each"
	"ringside/internal/sql/syntax"
)

// A statement may run on the shard of a set K of keys if every access to a sharded table is confined: putting the
// filter "the key is in K" on it leaves the result unchanged, whatever the tables hold. The shard's other rows then do
// not matter, nor do the rows that it lacks.
//
// The proof adds these filters one at a time. Once an access has its filter, each column that descends from its key is
// in K or NULL. A further access may get its filter if its key must equal such a column, or an operand, which then
// joins K, in a condition that discards the access's rows otherwise:
//
//   - WHERE discards rows of all items of its level, and ON those of the sides that the join does not keep. Equality is
//     never true for NULL, so the rows that an outer join makes up for filtered ones are discarded as well.
//   - A condition reaches into a subquery, unless that is closed, or is a WITH query with several uses.
//   - A side is not kept after all if a condition above the join discards the rows in which the other side is NULL.
//
// Only shard columns pass a value on. Of other columns the type is unknown, and equal values may differ in their text.

// Proof is the outcome: the operands that make up K, or why there is no such set.
type Proof struct {
	Failure  Verdict // empty if there is such a set
	DrawsIDs bool    // the statement leaves a column of a sharded table to a default that uses a sequence

	keys    []keyOperand
	setsKey *Table // a table whose shard key the statement sets: it stays the same only if all keys are equal
}

// HasOperands reports whether K has any operand.
func (p *Proof) HasOperands() bool { return len(p.keys) > 0 }

// Size returns an estimate of the proof's memory, in bytes. p may be nil.
func (p *Proof) Size() int {
	const overhead, perOperand = 80, 128
	if p == nil {
		return 0
	}
	return overhead + perOperand*len(p.keys)
}

// keyOperand is an operand whose values are shard keys.
type keyOperand struct {
	operand *Operand
	as      keyType
	use     keyUse
	table   *Table
}

// access is one mention of a sharded table.
type access struct {
	*relation
	rules    []rule
	confined bool

	// These are only for Narrow.
	mention int
	keys    []keyOperand // its own K
}

// lineage is all that the value of a column can be, besides NULL. It is empty if that is unknown.
type lineage []origin

// origin is the key of an access, an operand, or else NULL.
type origin struct {
	access  *access
	asText  bool
	operand *Operand
	array   bool // the operand stands for its elements
	// via is the source through which a condition on the column can discard rows of the access, or 0.
	via sourceID
}

func (o origin) keyType() keyType {
	if o.asText {
		return textKey
	}
	return o.access.table.key
}

// sourceID numbers the sources of a statement from 1, in the order in which they are resolved. So those of one side of
// a join are a span, and those of outer levels lie before it.
type sourceID int

type span struct{ first, end sourceID }

func (s span) has(id sourceID) bool { return s.first <= id && id < s.end }

// test is a condition whose names are resolved. nil says nothing.
type test struct {
	all, any    []*test
	left, right lineage // otherwise: left equals one of right
}

// rule is a test with the sources whose rows it discards.
type rule struct {
	test     *test
	discards span
}

// outerJoin is a rule that holds if a condition above the join discards the rows in which a side is NULL.
type outerJoin struct {
	nullable span
	rule     rule
	applied  bool
}

// storedKey is a value that the statement writes to a shard column. It must be in K too.
type storedKey struct {
	table   *Table
	value   lineage
	failure Verdict
}

// prover resolves an outline, gathering rules, and then applies them.
type prover struct {
	Proof
	schema *Schema
	path   []string
	tables []*relation
	inCode bool

	narrows   bool // see narrow.go
	paramUses []paramUse

	accesses   []*access // by index in Names.Relations, unless it narrows
	outerJoins []*outerJoin
	stored     []storedKey
	results    map[*query][]column // of the WITH queries and subqueries that are resolved
	nextSource sourceID
	// steps is what remains of a budget that is linear in the statement's size. Plans are made on the event loop, and a
	// few WITH queries can double the number of columns each.
	steps int
}

func (o *Outline) newProver(schema *Schema, path []string) *prover {
	return &prover{
		schema: schema, path: path, inCode: o.inCode, results: map[*query][]column{}, nextSource: 1, steps: 200_000 + 8*o.size,
	}
}

// solve confines all accesses that it can.
func (p *prover) solve(root *query) {
	p.query(root, nil)
	for p.confineMore() {
	}
}

// Prove seeks the keys of a statement. relations are all its mentions of relations, as numbered by Outliner.Mention.
func (o *Outline) Prove(schema *Schema, path []string, relations []Name) Proof {
	tables := make([]*relation, len(relations))
	for i, name := range relations {
		if r := schema.relation(path, name.Schema, name.Name); r != nil && r.kind == shardedRelation {
			tables[i] = r
		}
	}
	p := o.newProver(schema, path)
	p.tables, p.accesses = tables, make([]*access, len(tables))
	p.solve(o.root)
	for i, r := range tables {
		switch {
		case r == nil:
		case p.steps < 0:
			return Proof{Failure: tooComplex.About(r.table, "")}
		case p.accesses[i] == nil || !p.accesses[i].confined:
			p.fail(NoKey, r.table)
		}
	}
	for _, k := range p.stored {
		keys, ok := within(k.value, k.table, k.table.key, assigned)
		if !ok {
			p.fail(k.failure, k.table)
		}
		p.keys = append(p.keys, keys...)
	}
	return p.Proof
}

// ProveQuery seeks the keys of a SELECT whose constants have their locations in text, or else none. It fails if there
// is no set of keys, or if the schema lacks a relation. It does not judge views and functions.
func ProveQuery(schema *Schema, path []string, text *syntax.Scanned, query *ast.Node) (Proof, bool) {
	o := NewOutliner(text, nil)
	outline := o.Outline(query)
	relations := o.mentionAll(query)
	if slices.ContainsFunc(relations, func(n Name) bool { return schema.relation(path, n.Schema, n.Name) == nil }) {
		return Proof{}, false
	}
	proof := outline.Prove(schema, path, relations)
	return proof, proof.Failure.Reason == ""
}

// mentionAll is Mention for each relation of a statement. FOR UPDATE OF names aliases, which are none.
func (o *Outliner) mentionAll(tree *ast.Node) (relations []Name) {
	syntax.Walk(tree, func(node syntax.Message) bool {
		if r, ok := node.(*ast.RangeVar); ok {
			relations = o.Mention(relations, r)
		}
		_, aliases := node.(*ast.LockingClause)
		return !aliases
	})
	return relations
}

func (p *prover) fail(v Verdict, t *Table) {
	if p.Failure.Reason == "" {
		p.Failure = v.About(t, "")
	}
}

// spend takes steps from the budget, and reports whether it had them.
func (p *prover) spend(steps int) bool {
	p.steps -= steps + 1
	return p.steps >= 0
}

// addRule gives a rule to the accesses that it may confine. below are the outer joins that were resolved before its
// condition, which include all beneath it.
func (p *prover) addRule(r rule, below []*outerJoin) {
	if r.test == nil || !p.spend(0) {
		return
	}
	if r.test.all != nil {
		for _, part := range r.test.all {
			p.addRule(rule{part, r.discards}, below)
		}
		return
	}
	p.offer(r, r.test)
	if left := r.test.left; len(left) == 1 && r.discards.has(left[0].via) && p.spend(len(below)) {
		for i, j := range below {
			if !j.applied && j.nullable.has(left[0].via) {
				j.applied = true
				// A full join has two entries, and the rule of one says nothing of the other.
				p.addRule(j.rule, slices.DeleteFunc(slices.Clone(below[:i]), func(other *outerJoin) bool {
					return other.rule.test == j.rule.test
				}))
			}
		}
	}
}

// offer gives r to the accesses that a part of its test is about. An OR confines only what its first branch does.
func (p *prover) offer(r rule, t *test) {
	for _, part := range slices.Concat(t.all, t.any[:min(len(t.any), 1)]) {
		p.offer(r, part)
	}
	if !p.spend(len(t.left)) {
		return
	}
	for _, o := range t.left {
		if a := o.access; a != nil && (len(a.rules) == 0 || a.rules[len(a.rules)-1] != r) {
			a.rules = append(a.rules, r)
		}
	}
}

// confineMore confines each access that its rules allow, by the fewest operands, and reports whether there was one.
func (p *prover) confineMore() (progress bool) {
	for _, a := range p.accesses {
		if !p.spend(0) {
			return false
		}
		if a == nil || a.confined {
			continue
		}
		var best choice
		for _, r := range a.rules {
			best.consider(p.confines(r.test, r.discards, a))
		}
		switch {
		case !best.found, p.narrows && best.values > MaxValues:
			continue
		case p.narrows:
			a.keys = best.keys
		default:
			p.keys = append(p.keys, best.keys...)
		}
		a.confined, progress = true, true
	}
	return progress
}

// choice is the shortest of several lists of operands.
type choice struct {
	keys   []keyOperand
	values int // that they stand for
	found  bool
}

func (c *choice) consider(keys []keyOperand, ok bool) {
	if values := valuesOf(keys); ok && (!c.found || values < c.values) {
		*c = choice{keys, values, true}
	}
}

// valuesOf returns the number of literals and parameters that operands stand for.
func valuesOf(keys []keyOperand) int {
	return each.Sum(keys, func(k keyOperand) int { return 1 + len(k.operand.repeats) })
}

// confines reports whether a test confines an access once the returned operands have joined K.
func (p *prover) confines(t *test, discards span, a *access) (keys []keyOperand, ok bool) {
	if !p.spend(len(t.left) + len(t.right)) {
		return nil, false
	}
	if t.any != nil {
		for _, branch := range t.any {
			more, ok := p.confines(branch, discards, a)
			if !ok {
				return nil, false
			}
			keys = append(keys, more...)
		}
		return keys, true
	}
	var best choice
	for _, part := range t.all {
		best.consider(p.confines(part, discards, a))
	}
	for _, o := range t.left {
		if o.access == a && discards.has(o.via) {
			return within(t.right, a.table, o.keyType(), compared)
		}
	}
	return best.keys, best.found
}

// within reports whether a value that is compared with, or assigned to, a key of the type as is in K once the returned
// operands have joined K.
func within(value lineage, t *Table, as keyType, use keyUse) (keys []keyOperand, ok bool) {
	for _, o := range value {
		switch {
		case o.access != nil:
			sameText := o.keyType().joins(as) || use == assigned && as.isText() && o.keyType().joins(o.keyType())
			if !o.access.confined || !sameText {
				return nil, false
			}
			keys = append(keys, o.access.keys...)
		case o.array:
			keys = append(keys, keyOperand{o.operand, as, comparedAny, t})
		case o.operand != nil:
			keys = append(keys, keyOperand{o.operand, as, use, t})
		}
	}
	return keys, len(value) > 0
}
