package sqlroute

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

// Effects is a set of what a statement may do besides returning rows.
type Effects uint32

// The effects of statements.
const (
	Writes          Effects = 1 << iota // may change rows: DML, and all that is Opaque
	Opaque                              // runs code that the router does not see
	Locks                               // FOR UPDATE, FOR SHARE, LOCK
	ChangesSettings                     // for the session
	LocalSettings                       // for the transaction
	SessionState                        // may take or give up what binds a client to its session, such as LISTEN
	Unlocks                             // names pg_advisory_unlock*, in the body of DO too
	NoTransaction                       // cannot run inside BEGIN
	CopyIn                              // COPY FROM STDIN, or text that does not parse
	Alters                              // may alter tables: DDL, DO, text that does not parse
	Chain                               // AND CHAIN
	DeclaresCursor                      // DECLARE
	UsesCursor                          // FETCH, MOVE, CLOSE name, WHERE CURRENT OF
	Prepares                            // PREPARE name AS
	Executes                            // EXECUTE name
	Traces                              // leaves a value in the session that the next client could read, as nextval does
)

// Has reports whether e has any of the given effects.
func (e Effects) Has(some Effects) bool { return e&some != 0 }

// Statement is what Analyze found in a statement. It holds no parse tree and depends on no schema.
type Statement struct {
	Kind       Kind
	Effects    Effects
	Name       string // of the savepoint, cursor or prepared statement
	Tag        string // the CommandComplete of the kinds Begin to DeallocateAll
	Refusal    *Error // for the kind Refused
	Parameters int    // the highest n of $n
	Unparsed   bool   // the parser has refused the text
	Resets     bool   // RESET, or SET ... TO DEFAULT
	Cacheable  bool   // the Statement is valid for every text of the same Shape
	Point      *Point // of a SELECT that has that form, also within EXPLAIN (ROUTE); else nil

	relations    []objectName // every mention of a relation
	written      []objectName // the targets of its writes, the outermost first
	method       Method       // that fits its syntax
	functions    []objectName // distinct
	created      objectName   // the relation that DDL creates, which is among relations too
	body         string       // code that is not parsed, and so is searched for names
	outline      *query       // nil if no key can confine the statement
	unconfined   verdict      // why none can, with %s for the table
	home         string       // what needs the home shard, whatever the names stand for
	temporary    string       // the name of the temporary relation that it creates
	size         int          // of the shape
	usesOIDs     bool         // it casts to a type such as regclass, or calls a function that takes or gives one
	explains     bool         // EXPLAIN without ROUTE
	refreshes    bool         // REFRESH MATERIALIZED VIEW
	settings     []string     // those that it changes, as far as no operand names them
	settingNames []operand    // the first arguments of set_config

	plan *plan // for the schema and the search path of the last call of Route
}
