package sqlroute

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

// Session is what routing needs of a client's settings.
type Session struct {
	SearchPath []string // with $user resolved
	UTF8       bool     // the client_encoding is UTF8
}

// Route is where one execution of a statement must run. Its slices are valid until it is filled again.
type Route struct {
	Target    Target
	Keys      []Key    // for ByKey; distinct
	Reason    string   // why; for AllRows the message of the error 0A000
	Hint      string   // for AllRows the cure
	Unknown   bool     // the statement names a relation or function that the schema lacks
	Sharded   bool     // it names a sharded table
	Switching bool     // it names a table that is being sharded or detached
	Settings  []string // the settings that it changes, in lower case
}

// Route fills r, reusing its memory.
func (s *Statement) Route(schema *Schema, session *Session, text *Scanned, params *Params, r *Route) error {
	*r = Route{Target: Home}
	return nil
}
