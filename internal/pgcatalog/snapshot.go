package pgcatalog

// FirstUserOID is the lowest OID of an object that is made after initdb. Those differ from shard to shard.
const FirstUserOID = 16384

// Snapshot is what the system catalogs of a database say, without temporary objects.
type Snapshot struct {
	Relations []Relation `json:"relations"`
	Functions []Function `json:"functions"`
	Setters   []Setter   `json:"setters"`
	// Identifiers is nil unless ShardSQL has given the description.
	Identifiers *Identifiers `json:"identifiers"`
}

// Relation is a row of pg_class.
type Relation struct {
	OID    uint32 `json:"oid"`
	Schema string `json:"schema"`
	Name   string `json:"name"`
	Kind   string `json:"kind"` // relkind
	// Parents are the table that it is a partition of, or those that it inherits from.
	Parents []uint32 `json:"parents"`
	Columns []Column `json:"columns"` // in their order; none for indexes, sequences and system catalogs
	Uses    Uses     `json:"uses"`    // by its policies and rules, which include the definition of a view
	Code    []Code   `json:"code"`
	Actions []Action `json:"actions"` // of the foreign keys that refer to it
	// Refers are its own foreign keys.
	Refers []Reference `json:"refers"`
	// Reacts says that it has a rule for writes, or a trigger that is not ringside's and can fire.
	Reacts bool `json:"reacts"`
	// GuardedBy is the shard column that the guard on this table names. It is empty in a partition of that table.
	GuardedBy string `json:"guarded_by"`
	// PrimaryKey has the columns of its primary key, unless that is deferrable.
	PrimaryKey []string `json:"primary_key"`
	// RowSecurity says that row-level security is enabled.
	RowSecurity bool `json:"row_security"`
	// Policies are listed only while it is.
	Policies []Policy `json:"policies"`
	// RunsAs is the owner of a view, unless that has the option security_invoker.
	RunsAs string `json:"runs_as"`
	// SecurityBarrier is the option of a view.
	SecurityBarrier bool `json:"security_barrier"`
	// Checked says that a view is defined WITH CHECK OPTION.
	Checked bool `json:"checked"`

	Table uint32 `json:"table"` // of an index
	// Unique says that the index is unique or belongs to an exclusion constraint, which then has the index's name.
	Unique bool `json:"unique"`
	// Distinguishes are the columns in which rows may differ to be no conflict for such an index.
	Distinguishes []string `json:"distinguishes"`
	// Involves are the columns that its keys, expressions and predicate use. Leads is its first key, if a column.
	Involves []string `json:"involves"`
	Leads    string   `json:"leads"`
	// These say that a foreign key sets one of those columns when its parent is updated, or deleted.
	SetOnUpdate bool `json:"set_on_update"`
	SetOnDelete bool `json:"set_on_delete"`
}

// Column is a column that is not dropped. For a domain it has the type at the bottom.
type Column struct {
	Name     string `json:"name"`
	Type     uint32 `json:"type"`
	Modifier int32  `json:"modifier"` // atttypmod
	// Loose says that its collation is nondeterministic, so that different texts may be equal.
	Loose   bool `json:"loose"`
	NotNull bool `json:"not_null"`

	// Default says that it or its domain has a default expression. An identity or a generated column has none.
	Default bool `json:"default"`
	// Sequence is that of an identity column, or the one whose nextval is the whole default. Otherwise it is 0.
	Sequence uint32 `json:"sequence"`
	// UsesSequence says that it is an identity column, or that its default calls nextval anywhere.
	UsesSequence bool   `json:"uses_sequence"`
	Identity     string `json:"identity"` // attidentity: a (always), d (by default) or empty
	Generated    bool   `json:"generated"`
	Random       bool   `json:"random"` // its default is gen_random_uuid(), at most cast to text
}

// Function is a function, procedure or aggregate. Built-in ones with one name share an entry, which is an
// aggregate if any of them is, returns a set if any does, and is as volatile as the most volatile.
type Function struct {
	OID       uint32 `json:"oid"`
	Schema    string `json:"schema"`
	Name      string `json:"name"`
	Source    string `json:"source"` // empty for compiled code
	Uses      Uses   `json:"uses"`
	Immutable bool   `json:"immutable"`

	Kind       string `json:"kind"`       // prokind: f, p, a (aggregate) or w (window function)
	Volatility string `json:"volatility"` // provolatile: i, s or v
	ReturnsSet bool   `json:"returns_set"`
	// Extreme says that a user's aggregate declares, by a sort operator, that it gives the least or greatest input.
	Extreme bool `json:"extreme"`

	RunsAs string `json:"runs_as"` // its owner, if it is SECURITY DEFINER
	Local  bool   `json:"local"`   // its comment vouches that it reads no rows of other shards

	Operators []string `json:"operators"` // the names of those that call it
	Converts  bool     `json:"converts"`  // a cast or the check of a domain calls it
	OnDDL     bool     `json:"on_ddl"`    // an event trigger may call it

	// Aliases are other texts by which a statement may call it: a type that it converts to or checks, "::" for such a
	// built-in type, or ".name" if it takes a row. An implicit cast has the empty text.
	Aliases []string `json:"aliases"`

	Arguments []Argument `json:"arguments"` // of an interpreted function, or of one that takes a domain
	Path      string     `json:"path"`      // its own search_path, if it sets one

	// MayQuery says that it is compiled, and not known to leave tables and sequences alone.
	MayQuery bool `json:"may_query"`

	Language string `json:"language"` // empty if it is built in
	// Calls names the built-in functions, but for immutable ones, in a parsed body, in the defaults of its arguments,
	// and in the definition of an aggregate.
	Calls []string `json:"calls"`
}

// Policy is a row of pg_policy.
type Policy struct {
	Name       string `json:"name"`
	Version    string `json:"version"`     // of the row
	WritesOnly bool   `json:"writes_only"` // it is for INSERT, UPDATE or DELETE
	Local      bool   `json:"local"`       // as of a function
	// Uses has the relations in its subqueries, and its functions with those of operators and casts.
	Uses Uses `json:"uses"`
	// Conditions are USING and WITH CHECK, if they name relations. They cannot be read while one of these is locked.
	Conditions []string `json:"conditions"`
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
	Relations []uint32 `json:"relations"`
	Functions []uint32 `json:"functions"`
}
