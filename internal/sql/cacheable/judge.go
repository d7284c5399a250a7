package cacheable

import (
	"cmp"
	"slices"
	"strings"
	"weak"

	"ringside/internal/pgcatalog"
)

// MaxTables bounds the tables of a cacheable statement.
const MaxTables = 16

// Session is what the meaning of a statement depends on, besides the Schema. It is immutable.
type Session struct {
	Path []string // the schemas of its search path that exist, and that its role may use
	UTC  bool     // its time zone has the same offset every day
}

// Verdict says whether a statement is cacheable. It is immutable.
type Verdict struct {
	Refusal string // why it is not; it has names, but no value of the statement
	Tables  []int  // if it is: those that it reads, as indexes of the enrolled tables, ascending
	// Version changes with the definitions and rights of the relations that it reads.
	Version int64
	// Pure says that it does nothing but read tables, whether or not these are cached. So it takes no lock that the
	// client could rely on, and changes no setting.
	Pure bool
	// Paused says that the only reason for the Refusal is that some of its tables are paused.
	Paused bool
	// Guarded says that one of its tables has the guard. That makes a table sharded, even if no topology records it.
	Guarded bool

	Named      []Named // the relations in its own text
	UnderViews []int   // the Tables that it reads through a view
}

// Named is a relation that a statement names.
type Named struct {
	Schema, Name string
	Table        int // among Verdict.Tables; -1: it is a view
	// Columns are in their order. The Type of one that cannot be keyed, whatever its type is, is 0.
	Columns []pgcatalog.Column
}

// judged is the last result of Judge.
type judged struct {
	schema  weak.Pointer[Schema] // or each shape that is no longer used would keep another Schema in memory
	session *Session
	verdict *Verdict
}

// Refusal returns why the statement is not cacheable under any schema, or "".
func (s *Select) Refusal() string { return s.refusal }

// Judge returns the verdict. It does not allocate while its arguments stay the same.
func (s *Select) Judge(schema *Schema, session *Session) *Verdict {
	last := s.last
	if last.schema == schema.self && last.session.UTC == session.UTC && slices.Equal(last.session.Path, session.Path) {
		return last.verdict
	}
	j := judge{Select: s, schema: schema, session: session}
	s.last = judged{schema.self, session, j.verdict()}
	if last.verdict != nil && last.schema != schema.self && last.verdict.Version != s.last.verdict.Version {
		s.History.forgive()
	}
	return s.last.verdict
}

// judge works out one verdict.
type judge struct {
	*Select
	schema  *Schema
	session *Session

	named    []*relation // by the statement itself
	reached  []*relation // also through views
	zoneTime bool
}

func (j *judge) verdict() *Verdict {
	why := cmp.Or(j.refusal, j.resolve())
	if why == "" {
		why = cmp.Or(j.code(), j.times())
	}
	if why != "" {
		return &Verdict{Refusal: why}
	}
	v := &Verdict{Pure: true}
	for _, r := range j.reached {
		v.Version += r.version
		if r.View == nil {
			v.Refusal, v.Pure = cmp.Or(v.Refusal, r.obstacle), v.Pure && !r.impure
			v.Tables = append(v.Tables, r.enrolled)
			v.Guarded = v.Guarded || r.guarded
		}
	}
	slices.Sort(v.Tables)
	switch v.Tables = slices.Compact(v.Tables); {
	case v.Refusal != "":
		v.Paused = !slices.ContainsFunc(j.reached, func(r *relation) bool { return r.obstacle != "" && !r.paused })
	case len(v.Tables) == 0:
		v.Refusal = "it reads no table" // a health check must reach the server
	case len(v.Tables) > MaxTables:
		v.Refusal = "it reads more than 16 tables"
	default:
		j.describeMentions(v)
		return v
	}
	v.Tables = nil
	return v
}

func (j *judge) describeMentions(v *Verdict) {
	for _, r := range j.named {
		named := Named{Schema: r.Schema, Name: r.Name, Table: r.enrolled, Columns: r.keyable}
		if r.View != nil {
			named.Table = -1
		}
		v.Named = append(v.Named, named)
	}
	for _, view := range j.reached {
		if view.View == nil {
			continue
		}
		for _, oid := range view.View.Relations {
			if r := j.schema.byOID[oid]; r.View == nil {
				v.UnderViews = append(v.UnderViews, r.enrolled)
			}
		}
	}
}

// resolve finds the relations. A name that is also that of a WITH query counts as both.
func (j *judge) resolve() string {
	for _, n := range j.relations {
		switch r := j.schema.lookup(n, j.session.Path); {
		case r != nil:
			j.named = append(j.named, r)
		case n.schema != "" || !slices.Contains(j.ctes, n.name) || strings.HasPrefix(n.name, "pg_"):
			return n.name + " is a system catalog, or no table that ringside knows"
		}
	}
	j.reached = slices.Clone(j.named)
	for i := 0; i < len(j.reached); i++ {
		view := j.reached[i]
		if view.View == nil {
			continue
		}
		if view.View.Unfit {
			return "the view " + view.qualified() + " has a lock, a sample, a system column, a regclass, the time, or a cast of text"
		}
		j.zoneTime = j.zoneTime || view.View.ZoneTime
		for _, function := range view.View.Functions {
			if !j.schema.deterministic(function) {
				return "the view " + view.qualified() + " calls " + function + notDeterministic
			}
		}
		for _, oid := range view.View.Relations {
			if r := j.schema.byOID[oid]; r == nil {
				return "the view " + view.qualified() + " reads a system catalog"
			} else if !slices.Contains(j.reached, r) {
				j.reached = append(j.reached, r)
			}
		}
	}
	return ""
}

const notDeterministic = ", which is not known to depend on its arguments alone"

// code judges the functions that the statement may call, by their names or without.
func (j *judge) code() string {
	s := j.schema
	if s.hooks != "" {
		return "the database has a cast or comparison of built-in types that any statement may call: " + s.hooks
	}
	for _, function := range j.functions {
		if !s.deterministic(function) {
			return "it calls " + function + notDeterministic
		}
	}
	for _, field := range j.fields {
		f := s.functions[field]
		if (f.OfRow || f.OfValue && !j.isColumn(field)) && !s.deterministic(field) {
			return "it may call " + field + notDeterministic
		}
		if _, isType := s.types[field]; (isType || isTime(field)) && !j.isColumn(field) && !j.isAlias(field) {
			return "it may cast to " + field + ", as a field"
		}
	}
	for _, operator := range j.operators {
		if slices.Contains(s.operators, operator) {
			return "it may use a user's operator " + operator
		}
	}
	for _, to := range j.casts {
		if plain, ofUser := s.types[to]; ofUser && !plain {
			return "it casts to " + to + ", which may run a user's code"
		}
	}
	return ""
}

// times judges what may depend on the present time or date.
func (j *judge) times() string {
	for _, column := range j.asTimes {
		isText := func(r *relation) bool { class, has := r.Columns[column]; return has && class == "" }
		if !j.isColumn(column) || slices.ContainsFunc(j.named, isText) || j.isAlias(column) || j.isAlias(anyName) ||
			slices.Contains(j.functions, column) {
			return castsText
		}
	}
	for _, r := range j.reached {
		for _, class := range r.Columns {
			j.zoneTime = j.zoneTime || class == ZoneTime
		}
	}
	if j.zoneTime || slices.Contains(j.casts, "timetz") || slices.Contains(j.functions, "timetz") {
		if !j.session.UTC || slices.Contains(j.functions, "timezone") || j.viewsConvert() {
			return "it uses the type timetz, whose conversions depend on today's offset of a time zone"
		}
	}
	return ""
}

func (j *judge) viewsConvert() bool {
	return slices.ContainsFunc(j.reached, func(r *relation) bool {
		return r.View != nil && slices.Contains(r.View.Functions, "timezone")
	})
}

func (j *judge) isColumn(name string) bool {
	return slices.ContainsFunc(j.named, func(r *relation) bool { _, has := r.Columns[name]; return has })
}

func (j *judge) isAlias(name string) bool { return slices.Contains(j.aliases, name) }
