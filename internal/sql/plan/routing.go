package plan

import (
	"cmp"
	"slices"
	"strings"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
)

// routing is the part of a route that is the same for every execution of a statement under one schema and search path.
type routing struct {
	serial uint64 // of the schema; with a pointer, each shape that is no longer used would keep another one in memory
	path   []string

	target   Target
	method   Method
	portable Portability
	parent   ParentLock
	bind.Verdict
	unknown, sharded, switching, catalog, copies bool

	callsHome bool // it calls a function that may use home tables

	tables []*bind.Table // by index in Names.Relations; nil for the relations that are not sharded
	proof  bind.Proof    // of ByKey

	policies []bind.Policy
	code     bind.CodeRun
	reach    Reach
}

// planner gathers what the names in a statement demand.
type planner struct {
	*routing
	schema   *bind.Schema
	first    *bind.Table
	refusal  bind.Verdict // the first reason for AllRows that no key can cure
	home     string       // the first reason for Home
	copied   string       // the first reference table
	function string       // the first function that may use home tables
	userCode string       // the first function that runs on any shard, but is taken to the home shard if no key is given

	hides        bool // the relation that it creates would take the name of a sharded table
	homeRelation bool // it names a relation that only the home shard is sure to have
	ownCatalog   bool // it names a system catalog that differs from shard to shard
}

func newRouting(s *Statement, schema *bind.Schema, path []string) *routing {
	p := planner{schema: schema, home: s.home}
	p.routing = &routing{serial: schema.Serial(), path: path, catalog: s.usesOIDs}
	p.reach = reachOf(s, schema, path)
	if s.Kind == DDL {
		p.definition(s)
		return p.routing
	}
	p.tables = make([]*bind.Table, len(s.names.Relations))
	for i, name := range s.names.Relations {
		p.tables[i] = p.relation(s, name)
	}
	for _, name := range s.names.Functions {
		p.call(name)
	}
	if t := schema.Mentioned(s.unread); t != nil {
		p.refuse(s.unconfined, t, "")
	}
	if s.temporary != "" {
		if r, _ := schema.Lookup(path, "", s.temporary); r.Placement == bind.PlacedSharded {
			p.refuse(hiddenTable, r.Table, "")
			p.hides = true
		}
	}
	if r, _ := schema.Lookup(path, s.created.Schema, s.created.Name); r.Placement == bind.PlacedSharded && r.OID == 0 {
		p.refuse(storedAsSharded, r.Table, "")
		p.hides = true
	}
	p.policies, p.code = s.Policies(schema, path), s.Code(schema, path)
	p.decide(s)
	p.chooseMethod(s)
	p.parent = p.parentLockOf(s)
	p.portable, p.callsHome = p.portability(s), p.function != ""
	if s.explains && p.target == AllRows {
		p.Hint = "EXPLAIN shows the plan of one shard: name it with /* ringside: shard=NAME */." +
			" EXPLAIN (ROUTE) says how the statement itself is run."
	}
	return p.routing
}

func (p *planner) definition(s *Statement) {
	p.target, p.Reason = EveryShard, "every shard has the same definitions"
	materialized := false
	for _, name := range s.names.Relations {
		switch r, known := p.schema.Lookup(p.path, name.Schema, name.Name); {
		case !known:
		case r.Placement == bind.PlacedReference:
			p.copies = true
		case r.Kind == "m":
			materialized = true
		case r.Placement != bind.PlacedDependent && r.Table != nil:
			p.note(r.Table)
		}
	}
	if materialized && !p.sharded {
		p.target, p.Reason = Home, bind.HomeMaterializedViews
	}
}

func (p *planner) note(t *bind.Table) {
	p.sharded, p.switching = true, p.switching || t.Switching
}

func (p *planner) refuse(v bind.Verdict, t *bind.Table, name string) {
	p.note(t)
	if p.refusal.Reason == "" {
		p.refusal = v.About(t, name)
	}
}

// relation notes what a relation demands, and returns its table if it is sharded.
func (p *planner) relation(s *Statement, name bind.Name) *bind.Table {
	switch r, known := p.schema.Lookup(p.path, name.Schema, name.Name); {
	case !known:
		p.unknown = true
		p.needHome(name, " is no table that ringside knows")
	case r.Placement == bind.PlacedSharded:
		p.note(r.Table)
		p.first = cmp.Or(p.first, r.Table)
		return r.Table
	case r.Placement == bind.PlacedDependent:
		p.refuse(throughRelation, r.Table, name.String())
	case r.Kind == "m" && r.Table != nil && s.names.Refreshes:
		p.refuse(refreshed, r.Table, name.String())
	case r.Placement == bind.PlacedReference:
		p.copied = cmp.Or(p.copied, name.String())
	case r.Placement == bind.PlacedCatalog:
		p.home, p.catalog = cmp.Or(p.home, bind.HomeCatalog(name.Name)), true
		p.ownCatalog = p.ownCatalog || !isAlike(name.Name)
	default:
		p.needHome(name, " is on the home shard")
	}
	return nil
}

func (p *planner) needHome(name bind.Name, why string) {
	if p.homeRelation = true; p.home == "" {
		p.home = name.String() + why
	}
}

// call notes what a function demands. A user's function may share the name of a built-in one, so both are asked.
func (p *planner) call(name bind.Name) {
	b := bind.BuiltinOf(name)
	f, known := p.schema.Function(p.path, name.Schema, name.Name)
	p.home = cmp.Or(p.home, b.Home)
	p.unknown = p.unknown || !known && b.Unlisted()
	p.reach.CallsUsers = p.reach.CallsUsers || b.Queries || slices.ContainsFunc(f.Overloads, isUsers)
	switch {
	case f.Table != nil:
		p.refuse(throughFunction, f.Table, name.String())
	case b.Queries && p.schema.Sharded():
		p.refusal = cmp.Or(p.refusal, runsQueries)
	case f.MayUseHome:
		p.function = cmp.Or(p.function, name.String())
	case b.Unlisted():
		p.userCode = cmp.Or(p.userCode, name.String())
	}
}

func isUsers(f *pgcatalog.Function) bool { return f.Language != "" }

func (p *planner) decide(s *Statement) {
	switch {
	case p.refusal.Reason != "":
		p.target, p.Verdict = AllRows, p.refusal
	case p.first != nil:
		p.decideByKey(s)
	case p.home != "":
		p.target, p.Reason = Home, p.home
	case p.copied != "":
		p.target, p.Reason = Home, "the home shard has the original of the reference table "+p.copied
	case p.function != "" || p.userCode != "":
		p.target, p.Reason = Home, "it calls the function "+cmp.Or(p.function, p.userCode)
	case s.Effects.Has(bind.Writes), s.Effects.Has(bind.DeclaresCursor) && s.Effects.Has(bind.SessionState):
		p.target, p.Reason = Home, "it changes a catalog or the session"
	default:
		p.target, p.Reason = Anywhere, "it uses no user table"
	}
}

// decideByKey decides for a statement that names sharded tables.
func (p *planner) decideByKey(s *Statement) {
	p.target = AllRows
	switch {
	case s.outline == nil:
		p.Verdict = s.unconfined.About(p.first, "")
	case p.home != "":
		p.Verdict = besideHome.About(p.first, p.home)
	case p.function != "":
		p.Verdict = besideFunction.About(p.first, p.function)
	default:
		p.proof = s.outline.Prove(p.schema, p.path, s.names.Relations)
		switch p.Verdict = p.proof.Failure; {
		case p.Reason != "":
		case !p.proof.HasOperands() && s.Effects.Has(bind.UsesCursor):
			p.target, p.Reason = Anywhere, "it goes where its cursor is"
		default:
			p.target = ByKey
			p.Reason = "by " + strings.Join(p.shardColumns(), " and ")
		}
	}
}

func (p *planner) shardColumns() []string {
	var seen []*bind.Table
	var columns []string
	for _, t := range p.tables {
		if t != nil && !slices.Contains(seen, t) {
			seen = append(seen, t)
			columns = append(columns, t.Name+"."+t.Column)
		}
	}
	return columns
}
