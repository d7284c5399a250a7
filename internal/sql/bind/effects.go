package bind

// Effects is a set of what a statement may do besides returning rows.
type Effects uint32

// The effects of statements.
const (
	Writes          Effects = 1 << iota // may change rows: DML, and all that is Opaque
	Opaque                              // runs code that the router does not see
	Locks                               // FOR UPDATE, FOR SHARE, LOCK, an advisory lock for the transaction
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
	Notifies                            // code that it runs may send a notification
	UnnamedSettings                     // code that it runs may change a setting whose name it computes
	HiddenState                         // code that it runs without naming it may change what SessionState is about
)

// Has reports whether e has any of the given effects.
func (e Effects) Has(some Effects) bool { return e&some != 0 }
