package plan

import (
	"slices"
	"unicode/utf8"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// Target says where a statement gives what one PostgreSQL with all rows would give.
type Target uint8

// The targets of statements.
const (
	Anywhere   Target = iota // no user table, or catalogs only
	Home                     // home tables, sequences, advisory locks, NOTIFY, session state
	ByKey                    // the shard that has all of Route.Keys
	AllRows                  // a shard that has all rows of the sharded tables
	EveryShard               // DDL
)

// String returns the name of the target.
func (t Target) String() string {
	return [...]string{"Anywhere", "Home", "ByKey", "AllRows", "EveryShard"}[t]
}

// AnySetting stands in Route.Settings for all settings, or for one whose name cannot be read.
const AnySetting = "*"

// Route is where one execution of a statement must run. Its slices are valid until it is filled again.
type Route struct {
	Target    Target
	Method    Method        // if the target is no single shard; Reference also holds beside the target Home
	DrawsIDs  bool          // it leaves a column of a sharded table to a sequence
	Keys      []bind.Key    // for ByKey: one or more, distinct
	Reason    string        // why; for AllRows the message of the error 0A000
	Hint      string        // for AllRows the cure
	Unknown   bool          // the statement names a relation or function that the schema lacks
	Catalog   bool          // it reads system catalogs or OIDs, which differ from shard to shard
	Copied    bool          // it is DDL, and names a reference table
	Sharded   bool          // it names a sharded table
	Switching bool          // it names a table that is being sharded or detached
	Settings  []string      // the settings that it changes, in lower case; AnySetting if it may change others
	Policies  []bind.Policy // that it may evaluate, whatever the target; shared
	Code      bind.CodeRun  // likewise
	Signals   bool          // it may signal a server process, by an id that means another one on each shard

	Portability  Portability // of a statement whose target is Anywhere or Home
	ParentLock   ParentLock
	SchemaSerial uint64 // of the schema by which it was filled
	// CallsIndirectly says that its text may reach a user's function by an operator, a cast, a domain or a field.
	CallsIndirectly bool
	Reach

	reader        bind.KeyReader
	namesDatabase bool
}

// Route fills r, reusing its memory. params may be nil. For ExplainRoute it routes the inner statement. It fails only
// if set_config names one of ringside's own settings.
//
// A Statement keeps its plan for the last schema and search path, so only one goroutine may call Route.
func (s *Statement) Route(
	schema *bind.Schema, session *bind.Session, text *syntax.Scanned, params *bind.Params, r *Route,
) error {
	p := s.planFor(schema, session)
	r.Target, r.Reason, r.Hint, r.Reach = p.target, p.Reason, p.Hint, p.reach
	r.Method, r.DrawsIDs, r.Catalog, r.Copied = p.method, p.proof.DrawsIDs, p.catalog, p.copies
	r.Unknown, r.Sharded, r.Switching, r.Policies = p.unknown, p.sharded, p.switching, p.policies
	r.Portability, r.Signals = p.portable, s.Kind != DDL && (s.signals || p.code.Signals)
	r.ParentLock, r.namesDatabase, r.SchemaSerial = p.parent, s.namesDatabase, p.serial
	r.Keys, r.Settings = r.Keys[:0], append(r.Settings[:0], s.settings...)
	r.CallsIndirectly = s.Kind == Query && schema.MayCallIndirectly(text.Shape)
	if r.Code = p.code; s.Kind == Query {
		schema.AddIndirectCode(&r.Code, text.Shape)
		r.addGivenSettings(schema, text, params)
		if !s.Effects.Has(bind.Prepares) && schema.DrawsIndirectly(text.Shape) {
			r.Draws = unknownCode
		}
	}
	r.reader.Reset(text, params, session.UTF8)

	for i := range s.settingNames {
		setting := AnySetting
		if name, ok := r.reader.StringAt(&s.settingNames[i]); ok {
			setting = syntax.LowerASCII(string(name))
		} else if s.Effects.Has(bind.ChangesSettings) {
			r.Sets.Computed = true
		}
		if refusal := bind.ReservedSetting(setting); refusal != nil {
			return refusal
		}
		r.Settings = append(r.Settings, setting)
	}
	switch {
	case p.target == ByKey:
		r.readKeys(p)
	case p.unknown && !session.UTF8 && slices.ContainsFunc(text.Shape, func(c byte) bool { return c >= utf8.RuneSelf }):
		r.needAllRows(foreignName) // the unknown name may be that of a sharded table
		r.Method = NoMethod
	}
	return nil
}

// Target returns the target as far as it does not depend on the statement's values. Only the goroutine that calls Route
// may call it.
func (s *Statement) Target(schema *bind.Schema, session *bind.Session) Target {
	return s.planFor(schema, session).target
}

func (s *Statement) planFor(schema *bind.Schema, session *bind.Session) *routing {
	p := s.plan
	if p == nil || p.serial != schema.Serial() || !slices.Equal(p.path, session.SearchPath) {
		p = newRouting(s, schema, slices.Clone(session.SearchPath))
		s.plan = p
	}
	return p
}

// Amend gives r, as Route has filled it, the code of another schema: that of a transaction which has run DDL. It
// returns the policies of that schema.
func (s *Statement) Amend(schema *bind.Schema, path []string, text *syntax.Scanned, r *Route) []bind.Policy {
	own := newRouting(s, schema, path)
	r.Code, r.CallsUsers = own.code, own.reach.CallsUsers
	schema.AddIndirectCode(&r.Code, text.Shape)
	if r.Sharded { // it was routed by what its functions did before, and is not audited
		r.Code.Needs = slices.Concat(r.Code.Needs, r.Code.Called)
	}
	return own.policies
}

// UnknownsAreNewTables reports whether each name that committed lacks is a new home table in own, the schema of a
// transaction that has run DDL, and all other names have kept their meaning. The route by committed is right then.
func (s *Statement) UnknownsAreNewTables(committed, own *bind.Schema, path []string) bool {
	for _, name := range s.names.Functions {
		if _, known := committed.Function(path, name.Schema, name.Name); !known && bind.BuiltinOf(name).Unlisted() {
			return false
		}
	}
	return !slices.ContainsFunc(s.names.Relations, func(name bind.Name) bool {
		before, known := committed.Lookup(path, name.Schema, name.Name)
		now, exists := own.Lookup(path, name.Schema, name.Name)
		if known {
			return !exists || now.OID != before.OID || now.Placement != before.Placement
		}
		return !exists || now.Kind != "r" || now.Placement != bind.PlacedHome || committed.ByOID(now.OID) != nil
	})
}

// Hide corrects r, as Route has filled it, for a session that has temporary relations of these names. The server would
// take such a relation for the sharded or reference table of its name, and only one shard has it.
func (s *Statement) Hide(schema *bind.Schema, temporary []string, r *Route) {
	r.RunsTriggers = r.RunsTriggers || len(temporary) > 0 && len(r.Written) > 0
	if len(temporary) == 0 || !r.Sharded || s.Kind == DDL {
		return
	}
	for i, name := range s.names.Relations {
		if name.Schema != "" || !slices.Contains(temporary, name.Name) {
			continue
		}
		switch found, known := schema.Lookup(s.plan.path, "", name.Name); {
		case !known, found.Placement == bind.PlacedHome && found.Kind != "m":
			continue
		case s.plan.tables[i] != nil:
			r.needAllRows(hiddenName.About(found.Table, name.Name))
		default:
			r.needAllRows(hiddenRelation)
		}
		r.Method = NoMethod
		return
	}
}

// WrittenValues is bind.KeyReader.Written for the execution that r was last filled for.
func (r *Route) WrittenValues(proof *bind.Proof) ([]bind.Key, bool) { return r.reader.Written(proof) }

// HasManyKeys reports whether the target is AllRows although the statement names its keys.
func (r *Route) HasManyKeys() bool { return r.reader.TooMany() }

// readKeys turns the operands of a plan into keys.
func (r *Route) readKeys(p *routing) {
	var failure bind.Verdict
	switch r.Keys, failure = r.reader.Keys(r.Keys, &p.proof); {
	case failure.Reason != "":
		r.needAllRows(failure)
	case len(r.Keys) == 0:
		r.Target, r.Reason = Anywhere, "no row has such a key"
	}
}

func (r *Route) needAllRows(v bind.Verdict) {
	r.Target, r.Keys, r.Reason, r.Hint = AllRows, r.Keys[:0], v.Reason, v.Hint
}
