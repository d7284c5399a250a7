package bind

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"ringside/internal/each"
	"ringside/internal/pgcatalog"
)

// codeSearch reads code, and all that it calls, for its conduct. Where it cannot parse, it goes by words, and so errs
// towards finding too much.
type codeSearch struct {
	*readSearch
	routines map[*object]*routine
	called   map[call]bool
	own      *relation // the sharded table whose code is being read; nil: it is other code
	ofTable  bool      // that code is a trigger or other code of any table
	did      conduct
}

// call is a function with the arguments that are known to have the shard key of the row in question.
type call struct {
	function *object
	keys     string // a keyness for each argument
}

// markCode finds the conduct of all code. It follows markPolicies.
func (b *schemaBuilder) markCode() {
	s := &codeSearch{readSearch: newReadSearch(b), routines: map[*object]*routine{}}
	for _, o := range b.objects {
		switch {
		case o.name.Schema == "ringside" || IsSystemSchema(o.name.Schema):
		case o.relation == nil:
			s.markFunction(o)
		default:
			s.markRelation(o)
		}
	}
	for _, e := range b.aliased {
		s.begin()
		s.expression(e)
		if did := s.did.unaudited(); !did.trivial() {
			needs := did.needs(Code{Kind: e.Kind, Name: e.Name, Sharded: true})
			s.schema.indirect = append(s.schema.indirect, indirectCall{foldText([]byte(*e.Alias)), needs})
		}
	}
}

// expression takes the calls of built-in functions in a stored expression. Those of set_config are left to the
// setterIndex, which knows their arguments.
func (s *codeSearch) expression(e pgcatalog.Expression) {
	for _, name := range e.Calls {
		if !e.Local && !BuiltinOf(Name{Name: name}).SetsConfig() {
			s.builtin(name, nil, nil)
		}
	}
}

// readExpressions takes those that any use of a relation may evaluate: the query of a view, and policies.
func (s *codeSearch) readExpressions(o *object) {
	for _, e := range o.expressions {
		if !e.OnWrite {
			s.expression(e)
		}
	}
}

func (s *codeSearch) begin() {
	s.own, s.ofTable, s.did = nil, false, conduct{}
	s.called, s.visited = map[call]bool{}, map[*object]bool{}
}

func (s *codeSearch) markFunction(o *object) {
	f := o.function.overloads[0]
	s.begin()
	s.function(o, nil)
	s.schema.notifies = s.schema.notifies || strings.Contains(strings.ToLower(f.Source), "notify")
	if s.did.trivial() {
		return
	}
	did := s.did
	s.schema.conducts[f] = &did
	if did.defines && did.sharded == "" && o.function.table != nil { // it names the table in DDL alone
		o.function.table, o.function.needsHome = nil, true
	}
	// IMMUTABLE is only a promise.
	o.function.needsHome = o.function.needsHome || did.home != "" || did.dynamic != ""

	indirect := did.unaudited()
	indirect.sharded = cmp.Or(indirect.sharded, did.dynamic)
	if needs := indirect.needs(Code{Kind: "function", Name: f.Name, Sharded: true}); needs != nil {
		for _, name := range indirectNames(f) {
			s.schema.indirect = append(s.schema.indirect, indirectCall{name, needs})
		}
	}
}

func (c *conduct) trivial() bool {
	return c.sharded+c.home+c.dynamic+c.once == "" && len(c.sequences)+len(c.changes)+len(c.keyLocked) == 0 &&
		!c.defines && !c.signals && !c.measures && c.locked == nil && c.effects == 0 && c.mayLock == 0
}

func (s *codeSearch) markRelation(o *object) {
	r := o.relation
	if r.kind == shardedRelation {
		s.schema.shardedOIDs = append(s.schema.shardedOIDs, o.row.OID)
	}
	r.children = each.Map(o.children, func(child *object) *relation { return child.relation })
	if o.row.Kind == "v" {
		s.begin()
		s.relation(o)
		r.dynamic, r.measures = s.did.dynamic != "", s.did.measures
	} else if o.row.Kind == "m" || len(o.expressions) > 0 {
		s.begin()
		s.readExpressions(o)
		s.uses(o.row.Uses)
		r.measures = s.did.measures
	}
	for _, p := range o.row.Policies {
		s.begin()
		if s.uses(p.Uses); s.did.byKey || s.did.sharded != "" {
			r.beforeInsert = "the policy " + p.Name
		}
	}
	code := o.row.Code
	for _, c := range o.row.Columns { // an identity column has no expression
		if c.Identity != "" {
			code = append(slices.Clip(code), pgcatalog.Code{Kind: "default", Name: c.Name,
				Events: pgcatalog.OnInsert | pgcatalog.OnDefault, Uses: pgcatalog.Uses{Relations: []uint32{c.Sequence}}})
		}
	}
	for i := range code {
		if s.begin(); r.kind == shardedRelation {
			s.own = r
		}
		s.ofTable = true
		s.tableCode(o, &code[i])
		if c := &code[i]; s.did.byKey && c.Events&pgcatalog.OnInsert != 0 && (c.Kind != "trigger" || c.Before) {
			r.beforeInsert = "the " + c.Kind + " " + c.Name
		}
		if s.did.trivial() {
			continue
		}
		r.code = append(r.code, &tableCode{Code: &code[i], conduct: s.did.unaudited()})
		s.schema.notifies = s.schema.notifies || s.did.effects.Has(Notifies)
	}
	for _, e := range o.expressions {
		s.begin()
		if s.expression(e); e.OnWrite && !s.did.trivial() {
			code := &pgcatalog.Code{Kind: e.Kind, Name: e.Name, Events: e.Events}
			r.code = append(r.code, &tableCode{Code: code, conduct: s.did.unaudited()})
		}
	}
}

// CodeBeforeInsert names code or a policy of a sharded table that sees each row which an INSERT proposes, and that may
// use other rows of that row's shard key. It is empty if there is none.
func (s *Schema) CodeBeforeInsert(table *pgcatalog.Relation) (what string) {
	r := s.relationByOID(table.OID)
	if r == nil {
		return ""
	}
	for _, child := range r.children {
		what = cmp.Or(what, s.CodeBeforeInsert(child.row))
	}
	return cmp.Or(r.beforeInsert, what)
}

// listCode lists the needs of all tables, as a client's statements have them. It follows markCode.
func (b *schemaBuilder) listCode() {
	listed := map[Code]bool{}
	for _, o := range b.objects {
		if o.relation == nil || len(o.relation.code) == 0 {
			continue
		}
		w := codeWalk{schema: b.schema}
		w.change(change{o.relation, Change{Events: pgcatalog.OnAny}}, true)
		for _, need := range w.Needs {
			if !listed[need] {
				listed[need], b.schema.code = true, append(b.schema.code, need)
			}
		}
	}
}

func (s *codeSearch) tableCode(table *object, c *pgcatalog.Code) {
	if c.Local {
		s.did.byKey = true
		return
	}
	for _, oid := range c.Uses.Functions {
		if oid != c.Function {
			s.function(s.functions[oid], nil)
		}
	}
	numbered := func(column pgcatalog.Column) bool { return column.Name == c.Name && column.UsesSequence }
	for _, oid := range c.Uses.Relations {
		switch o := s.relations[oid]; {
		case o == nil:
		case o.row.Kind == "S" && c.Kind == "default" && slices.ContainsFunc(table.row.Columns, numbered):
			s.draw(o.name.String())
		default:
			if s.relation(o); c.Kind == "rule" {
				s.did.changes = append(s.did.changes, change{o.relation, Change{Events: pgcatalog.OnAny}})
			}
		}
	}
	switch {
	case c.Kind == "trigger":
		s.trigger(c)
	case c.Kind != "rule":
	case c.Queries && s.own != nil && s.did.home == "":
		s.needAllRows(s.own.table)
	case c.PerStatement:
		s.did.effects, s.did.once = s.did.effects|Notifies, "sends a notification"
	}
	if s.own != nil && s.did.defines {
		s.did.sharded = cmp.Or(s.did.sharded, s.did.dynamic, "DDL, which would change one shard")
	}
}

// keepsToItsRow are the trigger functions of PostgreSQL's own extensions that only change the row at hand.
var keepsToItsRow = []string{"moddatetime", "insert_username"}

func (s *codeSearch) trigger(c *pgcatalog.Code) {
	o := s.functions[c.Function]
	if o == nil || IsSystemSchema(o.name.Schema) {
		return
	}
	switch f := o.function.overloads[0]; {
	case f.Local:
		s.did.byKey = true
	case isCompiled(f) && !slices.Contains(keepsToItsRow, f.Name):
		s.did.dynamic = "any table, by the compiled function " + o.name.String()
	case !isCompiled(f):
		s.body(o, &frame{names: map[string]keyness{"new": keyRow, "old": keyRow}, transitions: c.Transitions})
	}
	if d := &s.did; c.PerStatement && (d.effects != 0 || len(d.sequences) > 0) {
		d.once = cmp.Or(d.once, "acts once for a statement")
	}
	if !c.PerStatement && len(c.Transitions) == 0 {
		s.did.once = ""
	}
}

func isCompiled(f *pgcatalog.Function) bool { return f.Language == "c" || f.Language == "internal" }

// mayRunQueries reports whether a compiled function may use tables or sequences, as crosstab and dblink_exec do. One
// behind an operator or a cast is trusted, or every statement with that operator's name would be refused.
func mayRunQueries(f *pgcatalog.Function) bool {
	if f.ReturnsSet {
		return !f.Immutable
	}
	return f.MayQuery && len(f.Operators) == 0 && !f.Converts
}

func otherKeysOf(t *Table) string { return "rows of " + t.Name + " that have another shard key" }

func (s *codeSearch) draw(sequence string) {
	s.did.sequences = each.AppendNew(s.did.sequences, sequence)
}

func (s *codeSearch) needAllRows(of *Table) {
	if s.did.sharded == "" {
		s.did.sharded, s.did.shardedTable = otherKeysOf(of), of.Name
	}
}

func (s *codeSearch) needHome(what string) { s.did.home = cmp.Or(s.did.home, what) }

func (s *codeSearch) needHomeTable(name string) {
	if s.did.homeTable == "" {
		s.did.home, s.did.homeTable = "the home table "+name, name
	}
}

// relation takes a use of a relation that nothing confines.
func (s *codeSearch) relation(o *object) {
	if o == nil || s.visited[o] || o.name.Schema == "ringside" {
		return
	}
	s.visited[o] = true
	s.policies(o.relation)
	if o.row.Kind != "m" {
		s.readExpressions(o)
	}
	switch r := o.relation; {
	case r.kind == catalogRelation, r.kind == indexRelation, r.kind == referenceRelation:
	case o.row.Kind == "v":
		s.uses(o.row.Uses)
	case r.kind == shardedRelation, r.kind == dependentRelation:
		s.needAllRows(r.table)
	case r.kind == sequenceRelation:
		s.needHome("the sequence " + o.name.String())
	default:
		s.needHomeTable(o.name.String())
	}
}

// policies takes those of a relation that the code uses. Which role it runs as is unknown.
func (s *codeSearch) policies(r *relation) {
	for _, p := range r.policies {
		switch {
		case !p.RightOnHome():
			s.did.sharded = cmp.Or(s.did.sharded, p.reads.sharded)
		case p.reads.home != "":
			s.needHomeTable(p.reads.home)
		default:
			s.needHome(homeState)
		}
	}
}

func (s *codeSearch) uses(uses pgcatalog.Uses) {
	for _, oid := range uses.Relations {
		s.relation(s.relations[oid])
	}
	for _, oid := range uses.Functions {
		s.function(s.functions[oid], nil)
	}
}

// function takes a call. arguments says what is known of them, in their order.
func (s *codeSearch) function(o *object, arguments []keyness) {
	if o == nil || s.called[call{o, string(arguments)}] || o.name.Schema == "ringside" {
		return
	}
	s.called[call{o, string(arguments)}] = true
	switch f := o.function.overloads[0]; {
	case f.Local:
		s.did.byKey = true
	case f.Language == "":
		s.builtin(f.Name, nil, nil)
	case isCompiled(f):
		s.uses(f.Uses)
		if mayRunQueries(f) {
			s.did.dynamic = cmp.Or(s.did.dynamic, "any table, by the compiled function "+o.name.String())
		}
	default:
		s.body(o, s.frameOf(f, arguments))
	}
}

var (
	// definitionWords finds DDL, also inside the strings of dynamic SQL.
	definitionWords = regexp.MustCompile(`\b(create|alter|drop|grant|revoke|truncate|refresh|reindex|cluster|reassign)\s|\bcomment\s+on\b`)
	handlerWords    = regexp.MustCompile(`(?is)\bexception\b.*\b(when|or)\s+` +
		`(others|sqlstate\s+'23(000|505|P01)'|(unique|exclusion|integrity_constraint)_violation)`)
	changeWords = regexp.MustCompile(`\b(insert|update|delete|merge)\b`)
)

// MayDefine reports whether code has DDL or TRUNCATE, also in its strings.
func MayDefine(code string) bool { return definitionWords.MatchString(strings.ToLower(code)) }

// CatchesViolations reports whether PL/pgSQL code may handle the error of a unique or exclusion constraint.
func CatchesViolations(code string) bool { return handlerWords.MatchString(code) }

func (s *codeSearch) body(o *object, in *frame) {
	f := o.function.overloads[0]
	if home := s.did.home; strings.Contains(f.Source, EachShard) {
		table, sequences := s.did.homeTable, s.did.sequences
		defer func() { s.did.home, s.did.homeTable, s.did.sequences = home, table, sequences }()
	}
	s.uses(f.Uses)
	for _, name := range f.Calls {
		s.builtin(name, nil, nil)
	}
	s.did.defines = s.did.defines || MayDefine(f.Source)
	s.did.catches = s.did.catches || CatchesViolations(f.Source)
	dynamic := "any table, by the dynamic SQL of " + o.name.String()
	if f.Language != "sql" && f.Language != "plpgsql" {
		if s.words(f.Source); dynamicSQL.MatchString(strings.ToLower(f.Source)) {
			s.did.dynamic = cmp.Or(s.did.dynamic, dynamic)
		}
		return
	}
	if s.routines[o] == nil {
		s.routines[o] = readRoutine(f.Source)
	}
	r := s.routines[o]
	if r.Dynamic {
		s.did.dynamic = cmp.Or(s.did.dynamic, dynamic)
		if strings.Contains(strings.ToLower(f.Source), "notify") {
			s.did.effects |= Notifies
		}
		s.did.measures = s.did.measures || MayMeasure([]byte(f.Source))
	}
	in.columnsFirst = f.Language == "sql" || r.ColumnsFirst
	if in.path = ParseSearchPath(f.Path, ""); s.own != nil {
		in.path = append(in.path, s.own.row.Schema)
	}
	in.path = append(in.path, f.Schema, "public")
	s.findKeys(in, r)
	s.keyLocks(r.keyLocksOfTables(f.Source), in)
	for i, tree := range r.trees {
		if tree == nil {
			s.words(r.Statements[i])
		} else {
			s.statement(tree, r.Statements[i], in)
		}
	}
	s.did.mayLock |= r.hiddenLocks(f.Source, s.did.dynamic != "", !s.ofTable)
}

// words takes code that is not parsed.
func (s *codeSearch) words(code string) {
	code = strings.ToLower(code)
	for o := range s.namedIn(code) {
		if o.relation == nil {
			s.function(o, nil)
		} else if s.relation(o); changeWords.MatchString(code) {
			s.did.changes = append(s.did.changes, change{o.relation, Change{Events: pgcatalog.OnAny}})
		}
	}
}
