package plan

import (
	"slices"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/cacheable"
	"ringside/internal/sql/syntax"
)

// Kind says how the endpoint must handle a statement.
type Kind uint8

// The kinds of statements.
const (
	// Query is all that is passed on as it is: DML, COPY, SHOW, DO, CALL, cursors, LISTEN, temporary objects,
	// CREATE TABLE AS, PREPARE, EXECUTE, and text that does not parse.
	Query Kind = iota
	Begin
	Commit
	Rollback
	Savepoint
	Release
	RollbackTo
	Set // SET, RESET, SET LOCAL, SET TRANSACTION, SET CONSTRAINTS
	DiscardAll
	Deallocate
	DeallocateAll
	DDL // returns no rows; TRUNCATE, VACUUM and GRANT too
	ExplainRoute
	Refused // Statement.Refusal says why
)

// Isolation is the level of a transaction, as far as the sidecar cares.
type Isolation uint8

// The levels.
const (
	DefaultIsolation Isolation = iota // none is named
	ReadCommitted
	HigherIsolation
)

// IsolationOf returns the level of a name in lower case.
func IsolationOf(name string) Isolation {
	if name == "read committed" || name == "read uncommitted" {
		return ReadCommitted
	}
	return HigherIsolation
}

// Statement is what Analyze found in a statement. It holds no parse tree and depends on no schema.
type Statement struct {
	Kind       Kind
	Effects    bind.Effects
	Name       string            // of the savepoint, cursor or prepared statement
	Tag        string            // the CommandComplete of the kinds Begin to DeallocateAll
	Refusal    *syntax.Error     // for the kind Refused
	Parameters int               // the highest n of $n
	Unparsed   bool              // the parser has refused the text
	Resets     bool              // RESET, or SET ... TO DEFAULT
	Verbose    bool              // EXPLAIN (ROUTE, VERBOSE)
	Cacheable  bool              // the Statement is valid for every text of the same Shape
	Point      *syntax.Point     // of a SELECT that has that form, also within EXPLAIN (ROUTE); else nil
	Select     *cacheable.Select // of any SELECT, likewise
	Modes      Modes             // that BEGIN or SET names
	Locals     *SettingForm      // nil unless it only gives its transaction settings
	Session    *SettingForm      // likewise, if it sets or shows settings of the session
	Reset      Reset
	Procedural bool // CALL or DO
	// BlocksWriters says that it is a LOCK in SHARE mode or a stronger one.
	BlocksWriters bool

	Alteration Alteration // of DDL
	Defaults   Defaults
	// Maintains says that it is DDL of nothing but storage, statistics and indexes.
	Maintains bool
	// Definition is nil unless it is DDL which adds or changes no function, operator or domain, and stores no call of
	// set_config.
	Definition *bind.Definition
	Own        OwnObjects

	names        bind.Names
	unread       string       // the part of names.Body whose names are not among the others
	fromCalls    bind.Effects // those that it has only for calling functions whose names tell nothing
	method       Method       // that fits its syntax
	rowCalls     []bind.Name  // in the only row of an INSERT's VALUES, which they may turn into several
	created      bind.Name    // the relation that DDL creates, which is among relations too
	dependencies dependencies
	outline      *bind.Outline // nil if no key can confine the statement
	unconfined   bind.Verdict  // why none can, with %s for the table
	home         string        // what needs the home shard, whatever the names stand for
	temporary    string        // the name of the temporary relation that it creates
	usesOIDs     bool          // it casts to a type such as regclass, or calls a function that takes or gives one
	explains     bool          // EXPLAIN without ROUTE
	sizes        sizeCalls
	settings     []string       // those that it changes, as far as no operand names them
	settingNames []bind.Operand // the first arguments of set_config
	signals      bool           // it names a function that signals a server process
	// blocksReaders says that it is a LOCK in ACCESS EXCLUSIVE mode.
	blocksReaders bool
	// computesSetting says that it sets a setting for the session whose name is no operand.
	computesSetting bool
	shardTraits

	plan *routing // for the schema and the search path of the last call of Route
}

// Names returns the relations and functions that the statement names. The caller must not change its lists.
func (s *Statement) Names() bind.Names { return s.names }

// Calls reports whether the statement itself calls a built-in function.
func (s *Statement) Calls(name string) bool {
	return slices.ContainsFunc(s.names.Functions, func(f bind.Name) bool {
		return f.Name == name && (f.Schema == "" || bind.IsSystemSchema(f.Schema))
	})
}

// Inserts reports whether the statement is an INSERT.
func (s *Statement) Inserts() bool { return s.method == Insert }

// MayCallNextval reports whether the statement calls nextval, or runs a function or DO block that may. schema may be
// nil.
func (s *Statement) MayCallNextval(schema *bind.Schema) bool {
	return s.Calls("nextval") || schema != nil && s.Effects.Has(bind.Opaque) && schema.LeadsToNextval(&s.names)
}

// NamesAny reports whether the statement may use an object that has one of the words as the longest in its name.
func (s *Statement) NamesAny(words []string) bool { return s.names.Any(words) }

// Policies returns those that the statement may evaluate.
func (s *Statement) Policies(schema *bind.Schema, path []string) []bind.Policy {
	if s.method == Lock {
		return nil
	}
	return schema.PoliciesFor(&s.names, s.Effects.Has(bind.Locks), path)
}

// Code returns the server's code that the statement may run. For DDL that is what it computes for existing rows.
func (s *Statement) Code(schema *bind.Schema, path []string) bind.CodeRun {
	if s.Kind == DDL {
		return s.Alteration.code(schema, path)
	}
	return schema.CodeOf(&s.names, path)
}

// IsBlock reports whether the statement is DO.
func (s *Statement) IsBlock() bool { return s.unconfined == inBlock }

// ChangesCatalogs reports whether a statement of the kind Query may itself write the system catalogs.
func (s *Statement) ChangesCatalogs() bool {
	return s.Effects.Has(bind.Alters|bind.SessionState|bind.Executes) || s.created.Name != "" || s.names.Refreshes
}
