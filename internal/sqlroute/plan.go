package sqlroute

import (
	"cmp"
	"slices"
	"strings"
)

// plan is the part of a route that is the same for every execution of a statement under one schema and search path.
type plan struct {
	schema *Schema
	path   []string

	target Target
	method Method
	verdict
	unknown, sharded, switching, drawsIDs, catalog, copies bool

	tables  []*relation   // the sharded ones, by index in Statement.relations; nil for the others
	keys    []keyOperand  // of ByKey
	setsKey *shardedTable // a table whose shard key the statement sets: it stays the same only if all keys are equal

	policies []Policy
}

// keyOperand is an operand whose values are shard keys.
type keyOperand struct {
	operand *operand
	as      keyType
	use     keyUse
	table   *shardedTable
}

// planner gathers what the names in a statement demand.
type planner struct {
	*plan
	first    *shardedTable
	refusal  verdict // the first reason for AllRows that no key can cure
	home     string  // the first reason for Home
	copied   string  // the first reference table
	function string  // the first function that may use home tables
	userCode string  // the first function that runs on any shard, but is taken to the home shard if no key is given
}

func newPlan(s *Statement, schema *Schema, path []string) *plan {
	p := planner{plan: &plan{schema: schema, path: path, catalog: s.usesOIDs}, home: s.home}
	if s.Kind == DDL {
		p.definition(s)
		return p.plan
	}
	p.tables = make([]*relation, len(s.relations))
	for i, name := range s.relations {
		p.tables[i] = p.relation(s, name)
	}
	for _, name := range s.functions {
		p.call(name)
	}
	if t := schema.mentioned(s.body); t != nil {
		p.refuse(s.unconfined, t, "")
	}
	if s.temporary != "" {
		if r := schema.relation(path, "", s.temporary); r != nil && r.kind == shardedRelation {
			p.refuse(hiddenTable, r.table, "")
		}
	}
	p.policies = schema.PoliciesFor(s, path)
	p.decide(s)
	p.chooseMethod(s)
	if s.explains && p.target == AllRows {
		p.hint = "EXPLAIN shows the plan of one shard: name it with /* ringside: shard=NAME */." +
			" EXPLAIN (ROUTE) says how the statement itself is run."
	}
	return p.plan
}

func (p *planner) definition(s *Statement) {
	p.target, p.reason = EveryShard, "every shard has the same definitions"
	materialized := false
	for _, name := range s.relations {
		switch r := p.schema.relation(p.path, name.schema, name.name); {
		case r == nil:
		case r.kind == referenceRelation:
			p.copies = true
		case r.kind == materializedRelation:
			materialized = true
		case r.kind != dependentRelation && r.table != nil:
			p.note(r.table)
		}
	}
	if materialized && !p.sharded {
		p.target, p.reason = Home, materializedViews
	}
}

func (p *planner) note(t *shardedTable) {
	p.sharded, p.switching = true, p.switching || t.Switching
}

func (p *planner) refuse(v verdict, t *shardedTable, name string) {
	p.note(t)
	if p.refusal.reason == "" {
		p.refusal = v.about(t, name)
	}
}

// relation notes what a relation demands, and returns it if it is sharded.
func (p *planner) relation(s *Statement, name objectName) *relation {
	switch r := p.schema.relation(p.path, name.schema, name.name); {
	case r == nil:
		p.unknown = true
		p.needHome(name, " is no table that ringside knows")
	case r.kind == shardedRelation:
		p.note(r.table)
		p.first = cmp.Or(p.first, r.table)
		return r
	case r.kind == dependentRelation:
		p.refuse(throughRelation, r.table, displayName(name))
	case r.kind == materializedRelation && r.table != nil && s.refreshes:
		p.refuse(refreshed, r.table, displayName(name))
	case r.kind == referenceRelation:
		p.copied = cmp.Or(p.copied, displayName(name))
	case r.kind == catalogRelation:
		p.home, p.catalog = cmp.Or(p.home, homeCatalog(name.name)), true
	default:
		p.needHome(name, " is on the home shard")
	}
	return nil
}

func (p *planner) needHome(name objectName, why string) {
	if p.home == "" {
		p.home = displayName(name) + why
	}
}

// call notes what a function demands. A user's function may share the name of a built-in one, so both are asked.
func (p *planner) call(name objectName) {
	b := builtinOf(name)
	f, known := p.schema.function(p.path, name.schema, name.name)
	p.home = cmp.Or(p.home, b.home)
	p.unknown = p.unknown || !known && b == unlisted
	switch {
	case f.table != nil:
		p.refuse(throughFunction, f.table, displayName(name))
	case b.queries && p.schema.sharded:
		p.refusal = cmp.Or(p.refusal, runsQueries)
	case f.mayUseHome(b):
		p.function = cmp.Or(p.function, displayName(name))
	case b == unlisted:
		p.userCode = cmp.Or(p.userCode, displayName(name))
	}
}

func (p *planner) decide(s *Statement) {
	switch {
	case p.refusal.reason != "":
		p.target, p.verdict = AllRows, p.refusal
	case p.first != nil:
		p.decideByKey(s)
	case p.home != "":
		p.target, p.reason = Home, p.home
	case p.copied != "":
		p.target, p.reason = Home, "the home shard has the original of the reference table "+p.copied
	case p.function != "" || p.userCode != "":
		p.target, p.reason = Home, "it calls the function "+cmp.Or(p.function, p.userCode)
	case s.Effects.Has(Writes), s.Effects.Has(DeclaresCursor) && s.Effects.Has(SessionState):
		p.target, p.reason = Home, "it changes a catalog or the session"
	default:
		p.target, p.reason = Anywhere, "it uses no user table"
	}
}

// decideByKey decides for a statement that names sharded tables.
func (p *planner) decideByKey(s *Statement) {
	p.target = AllRows
	switch {
	case s.outline == nil:
		p.verdict = s.unconfined.about(p.first, "")
	case p.home != "":
		p.verdict = besideHome.about(p.first, p.home)
	case p.function != "":
		p.verdict = besideFunction.about(p.first, p.function)
	default:
		proof := prove(s, p.schema, p.path, p.tables)
		p.drawsIDs = proof.drawsIDs
		switch p.verdict = proof.failure; {
		case p.reason != "":
		case len(proof.keys) == 0 && s.Effects.Has(UsesCursor):
			p.target, p.reason = Anywhere, "it goes where its cursor is"
		default:
			p.target, p.keys, p.setsKey = ByKey, proof.keys, proof.setsKey
			p.reason = "by " + strings.Join(p.shardColumns(), " and ")
		}
	}
}

func (p *planner) shardColumns() []string {
	var seen []*shardedTable
	var columns []string
	for _, r := range p.tables {
		if r != nil && !slices.Contains(seen, r.table) {
			seen = append(seen, r.table)
			columns = append(columns, r.table.Name+"."+r.table.Column)
		}
	}
	return columns
}

func displayName(name objectName) string {
	if name.schema == "" {
		return name.name
	}
	return name.schema + "." + name.name
}
