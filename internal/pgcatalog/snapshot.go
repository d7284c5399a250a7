package pgcatalog

// FirstUserOID is the lowest OID of an object that is made after initdb. Those differ from shard to shard.
const FirstUserOID = 16384

// Snapshot is what the system catalogs of a database say, without temporary objects.
type Snapshot struct {
	Relations []Relation `json:"relations,omitzero"`
	Functions []Function `json:"functions,omitzero"`

	Expressions []Expression `json:"setters,omitzero"`

	// The rest is zero in a description from ClientSQL.
	Identifiers *Identifiers `json:"identifiers,omitzero"`
	Results     *ResultFacts `json:"results,omitzero"`
	Fixed       string       `json:"fixed,omitzero"` // changes whenever the fixed objects may have: see AddFixed
}

// Relation is a row of pg_class.
type Relation struct {
	OID    uint32 `json:"oid,omitzero"`
	Schema string `json:"schema,omitzero"`
	Name   string `json:"name,omitzero"`
	Kind   string `json:"kind,omitzero"` // relkind
	// Parents are the table that it is a partition of, or those that it inherits from.
	Parents []uint32 `json:"parents,omitzero"`
	Columns []Column `json:"columns,omitzero"` // in their order; none for indexes, sequences and system catalogs
	Uses    Uses     `json:"uses,omitzero"`    // by its policies and rules, which include the definition of a view
	Code    []Code   `json:"code,omitzero"`
	Actions []Action `json:"actions,omitzero"` // of the foreign keys that refer to it
	// Refers are its own foreign keys.
	Refers []Reference `json:"refers,omitzero"`
	// Reacts says that it has a rule for writes, or a trigger that is not ringside's and can fire.
	Reacts bool `json:"reacts,omitzero"`
	// GuardedBy is the shard column that the guard on this table names. It is empty in a partition of that table.
	GuardedBy string `json:"guarded_by,omitzero"`
	// PrimaryKey has the columns of its primary key, unless that is deferrable.
	PrimaryKey []string `json:"primary_key,omitzero"`
	// RowSecurity says that row-level security is enabled.
	RowSecurity bool `json:"row_security,omitzero"`
	// Policies are listed only while it is.
	Policies []Policy `json:"policies,omitzero"`
	// RunsAs is the owner of a view, unless that has the option security_invoker.
	RunsAs string `json:"runs_as,omitzero"`
	// SecurityBarrier is the option of a view.
	SecurityBarrier bool `json:"security_barrier,omitzero"`
	// Checked says that a view is defined WITH CHECK OPTION.
	Checked bool `json:"checked,omitzero"`

	Table uint32 `json:"table,omitzero"` // of an index
	// Unique says that the index is unique or belongs to an exclusion constraint, which then has the index's name.
	Unique bool `json:"unique,omitzero"`
	// Identifies says that at most one row has given values in its columns: it is unique, valid and not deferrable,
	// has no expression and no predicate, and compares as its columns do.
	Identifies bool `json:"identifies,omitzero"`
	// Distinguishes are the columns in which rows may differ to be no conflict for such an index.
	Distinguishes []string `json:"distinguishes,omitzero"`
	// Involves are the columns that its keys, expressions and predicate use. Leads is its first key, if a column.
	Involves []string `json:"involves,omitzero"`
	Leads    string   `json:"leads,omitzero"`
	// These say that a foreign key sets one of those columns when its parent is updated, or deleted.
	SetOnUpdate bool `json:"set_on_update,omitzero"`
	SetOnDelete bool `json:"set_on_delete,omitzero"`
}

// Column is a column that is not dropped. For a domain it has the type at the bottom.
type Column struct {
	Name     string `json:"name,omitzero"`
	Type     uint32 `json:"type,omitzero"`
	Modifier int32  `json:"modifier,omitzero"` // atttypmod
	// Loose says that its collation is nondeterministic, so that different texts may be equal.
	Loose   bool `json:"loose,omitzero"`
	NotNull bool `json:"not_null,omitzero"`

	// Default says that it or its domain has a default expression. An identity or a generated column has none.
	Default bool `json:"default,omitzero"`
	// Sequence is that of an identity column, or the one whose nextval is the whole default. Otherwise it is 0.
	Sequence uint32 `json:"sequence,omitzero"`
	// UsesSequence says that it is an identity column, or that its default calls nextval anywhere.
	UsesSequence bool   `json:"uses_sequence,omitzero"`
	Identity     string `json:"identity,omitzero"` // attidentity: a (always), d (by default) or empty
	Generated    bool   `json:"generated,omitzero"`
	Random       bool   `json:"random,omitzero"` // see RandomDefaultSQL
}

// Function is a function, procedure or aggregate. Built-in ones with one name share an entry, which is an
// aggregate if any of them is, returns a set if any does, and is as volatile as the most volatile.
type Function struct {
	OID       uint32 `json:"oid,omitzero"`
	Schema    string `json:"schema,omitzero"`
	Name      string `json:"name,omitzero"`
	Source    string `json:"source,omitzero"` // empty for compiled code
	Uses      Uses   `json:"uses,omitzero"`
	Immutable bool   `json:"immutable,omitzero"`

	Kind       string `json:"kind,omitzero"`       // prokind: f, p, a (aggregate) or w (window function)
	Volatility string `json:"volatility,omitzero"` // provolatile: i, s or v
	ReturnsSet bool   `json:"returns_set,omitzero"`
	// Extreme says that a user's aggregate declares, by a sort operator, that it gives the least or greatest input.
	Extreme bool `json:"extreme,omitzero"`

	RunsAs string `json:"runs_as,omitzero"` // its owner, if it is SECURITY DEFINER
	Local  bool   `json:"local,omitzero"`   // its comment vouches that it reads no rows of other shards

	Operators []string `json:"operators,omitzero"` // the names of those that call it
	Converts  bool     `json:"converts,omitzero"`  // a cast or the check of a domain calls it
	OnDDL     bool     `json:"on_ddl,omitzero"`    // an event trigger may call it

	// Aliases are other texts by which a statement may call it: a type that it converts to or checks, "::" for such a
	// built-in type, or ".name" if it takes a row. An implicit cast has the empty text.
	Aliases []string `json:"aliases,omitzero"`

	Arguments []Argument `json:"arguments,omitzero"` // of an interpreted function, or of one that takes a domain
	Path      string     `json:"path,omitzero"`      // its own search_path, if it sets one

	// MayQuery says that it is compiled, and not known to leave tables and sequences alone.
	MayQuery bool `json:"may_query,omitzero"`

	// Trusted says that it is immutable and belongs to an extension. What a user's function declares proves nothing.
	Trusted bool `json:"trusted,omitzero"`
	OfValue bool `json:"of_value,omitzero"` // it can be called with one argument, and so as a field
	OfRow   bool `json:"of_row,omitzero"`   // and that may be a row

	Language string `json:"language,omitzero"` // empty if it is built in
	// Calls names the built-in functions, but for immutable ones, in a parsed body, in the defaults of its arguments,
	// and in the definition of an aggregate.
	Calls []string `json:"calls,omitzero"`
}

// Policy is a row of pg_policy.
type Policy struct {
	Name       string `json:"name,omitzero"`
	Version    string `json:"version,omitzero"`     // of the row
	WritesOnly bool   `json:"writes_only,omitzero"` // it is for INSERT, UPDATE or DELETE
	Local      bool   `json:"local,omitzero"`       // as of a function
	// Uses has the relations in its subqueries, and its functions with those of operators and casts.
	Uses Uses `json:"uses,omitzero"`
	// Conditions are USING and WITH CHECK, if they name relations. They cannot be read while one of these is locked.
	Conditions []string `json:"conditions,omitzero"`
}

// KeepConditions takes the conditions of policies that could not be read from an earlier snapshot, if they are
// unchanged. It reports whether s was complete.
func (s Snapshot) KeepConditions(earlier Snapshot) (complete bool) {
	known := map[string][]string{}
	for _, r := range earlier.Relations {
		for _, p := range r.Policies {
			known[p.Version] = p.Conditions
		}
	}
	complete = true
	for _, r := range s.Relations {
		for i, p := range r.Policies {
			if len(p.Uses.Relations) > 0 && len(p.Conditions) == 0 {
				r.Policies[i].Conditions, complete = known[p.Version], false
			}
		}
	}
	return complete
}

// Uses are the objects that pg_depend records as used by another.
type Uses struct {
	Relations []uint32 `json:"relations,omitzero"`
	Functions []uint32 `json:"functions,omitzero"`
}
