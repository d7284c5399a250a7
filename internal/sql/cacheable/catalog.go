package cacheable

// Catalog is what a shard says of its database, as origin.Fleet.ResultCatalog encodes it.
type Catalog struct {
	Relations []Relation
	Functions []Function
	// Operators are the names of the users' operators whose functions are not known to be immutable.
	Operators []string
	// Types are the users' types, by name. False: a cast to it may run a user's code or read the clock.
	Types map[string]bool
	// Hooks names a cast or a comparison of built-in types that runs a user's code, which any statement may call.
	Hooks string
	// Defaults changes with the default settings of the database and its roles.
	Defaults string
}

// Relation is a table, view, sequence or the like of a user.
type Relation struct {
	OID          uint32
	Schema, Name string
	Kind         string // pg_class.relkind
	Parents      []uint32
	Partition    bool
	Unlogged     bool
	RowSecurity  bool
	Subscribed   bool   // logical replication writes it, and fires no statement trigger
	Token        string // the id that it reports; empty: its trigger is missing or does not work
	Hooked       bool   // a user's code casts or compares it, or one of its columns
	Columns      map[string]Class
	View         *View
}

// Class is what matters of a column's type.
type Class string

// The classes. Any other type has the empty one.
const (
	Time     Class = "time"   // a date or a time
	ZoneTime Class = "timetz" // whose input depends on today's offset of the time zone
)

// View is what the stored query of a view uses.
type View struct {
	Relations []uint32
	Functions []string // also those behind casts, and behind the users' operators
	// Unfit says that it locks or samples rows, reads a system column or the clock, or casts text to a time or domain.
	Unfit    bool
	ZoneTime bool
}

// Function stands for all functions of one name.
type Function struct {
	Name string
	// Volatility is the worst pg_proc.provolatile. A user's function counts as volatile, whatever it declares, and
	// that of an extension unless it is immutable.
	Volatility string
	OfValue    bool // one of them can be called with one argument, and so as a field
	OfRow      bool // and takes a row
}
