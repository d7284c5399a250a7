package sqlroute

import (
	"bytes"
	"cmp"
	"slices"
	"unicode/utf8"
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

// Session is what routing needs of a client's settings.
type Session struct {
	SearchPath []string // with $user resolved
	UTF8       bool     // the client_encoding is UTF8
}

// AnySetting stands in Route.Settings for all settings, or for one whose name cannot be read.
const AnySetting = "*"

// Route is where one execution of a statement must run. Its slices are valid until it is filled again.
type Route struct {
	Target    Target
	Method    Method   // if the target is no single shard; Reference also holds beside the target Home
	DrawsIDs  bool     // it leaves a column of a sharded table to a sequence
	Keys      []Key    // for ByKey: one or more, distinct
	Reason    string   // why; for AllRows the message of the error 0A000
	Hint      string   // for AllRows the cure
	Unknown   bool     // the statement names a relation or function that the schema lacks
	Catalog   bool     // it reads system catalogs or OIDs, which differ from shard to shard
	Copied    bool     // it is DDL, and names a reference table
	Sharded   bool     // it names a sharded table
	Switching bool     // it names a table that is being sharded or detached
	Settings  []string // the settings that it changes, in lower case; AnySetting if it may change others
	Policies  []Policy // that it may evaluate, whatever the target; shared

	reader keyReader
}

// Route fills r, reusing its memory. params may be nil. For ExplainRoute it routes the inner statement. It fails only
// if set_config names one of ringside's own settings.
//
// A Statement keeps its plan for the last schema and search path, so only one goroutine may call Route.
func (s *Statement) Route(schema *Schema, session *Session, text *Scanned, params *Params, r *Route) error {
	p := s.planFor(schema, session)
	r.Target, r.Reason, r.Hint = p.target, p.reason, p.hint
	r.Method, r.DrawsIDs, r.Catalog, r.Copied = p.method, p.drawsIDs, p.catalog, p.copies
	r.Unknown, r.Sharded, r.Switching, r.Policies = p.unknown, p.sharded, p.switching, p.policies
	r.Keys, r.Settings = r.Keys[:0], append(r.Settings[:0], s.settings...)
	r.reader.reset(text, params, session.UTF8)

	for i := range s.settingNames {
		setting := AnySetting
		if name, ok := r.reader.stringAt(&s.settingNames[i]); ok {
			setting = lowerASCII(string(name))
		}
		if refusal := reservedSetting(setting); refusal != nil {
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
func (s *Statement) Target(schema *Schema, session *Session) Target {
	return s.planFor(schema, session).target
}

func (s *Statement) planFor(schema *Schema, session *Session) *plan {
	p := s.plan
	if p == nil || p.schema != schema || !slices.Equal(p.path, session.SearchPath) {
		p = newPlan(s, schema, slices.Clone(session.SearchPath))
		s.plan = p
	}
	return p
}

// Hide corrects r, as Route has filled it, for a session that has temporary relations of these names. The server would
// take such a relation for the sharded or reference table of its name, and only one shard has it.
func (s *Statement) Hide(temporary []string, r *Route) {
	if len(temporary) == 0 || !r.Sharded || s.Kind == DDL {
		return
	}
	for i, name := range s.relations {
		if name.schema != "" || !slices.Contains(temporary, name.name) {
			continue
		}
		switch known := s.plan.schema.relation(s.plan.path, "", name.name); {
		case known == nil, known.kind == homeRelation:
			continue
		case s.plan.tables[i] != nil:
			r.needAllRows(hiddenName.about(known.table, name.name))
		default:
			r.needAllRows(hiddenRelation)
		}
		r.Method = NoMethod
		return
	}
}

// readKeys turns the operands of a plan into keys.
func (r *Route) readKeys(p *plan) {
	for _, k := range p.keys {
		var result keyResult
		if r.Keys, result = r.reader.appendKeys(r.Keys, k.operand, k.as, k.use); result == keyNotUnderstood {
			r.needAllRows(unreadableKey.about(k.table, ""))
			return
		}
	}
	switch len(r.Keys) {
	case 0:
		r.Target, r.Reason = Anywhere, "no row has such a key"
		return
	case 1:
		return
	}
	slices.SortFunc(r.Keys, func(a, b Key) int {
		return cmp.Or(cmp.Compare(len(a.Text), len(b.Text)), bytes.Compare(a.Text, b.Text))
	})
	r.Keys = slices.CompactFunc(r.Keys, func(a, b Key) bool { return bytes.Equal(a.Text, b.Text) })
	if len(r.Keys) > 1 && p.setsKey != nil {
		r.needAllRows(changedKey.about(p.setsKey, ""))
	}
}

func (r *Route) needAllRows(v verdict) {
	r.Target, r.Keys, r.Reason, r.Hint = AllRows, r.Keys[:0], v.reason, v.hint
}
