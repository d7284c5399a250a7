package pgcatalog

// ResultFacts is the part of a Snapshot that only cached results need.
type ResultFacts struct {
	// Version changes with each definition and right on which the results of any table may depend.
	Version   string
	Relations map[uint32]ResultRelation // the users' tables, views and sequences, by OID
	// Operators are the names of the users' operators whose functions are not known to be immutable.
	Operators []string
	// Types are the users' types, by name. False: a cast to it may run a user's code or read the clock.
	Types map[string]bool
	// Hooks names a cast or a comparison of built-in types that runs a user's code, which any statement may call.
	Hooks string
	// Defaults changes with the default settings of the database and its roles.
	Defaults string
	UTF8     bool // is the database's encoding
	// LooseEquality says that a user's cast or operator may make values of built-in types equal whose texts differ.
	LooseEquality bool
	// SettingPrefixes are those of the custom settings that are known not to be an application's: the names of the
	// extensions and loaded modules, and what the extensions' functions read. "*" stands for a computed name.
	SettingPrefixes []string
	// CompiledExtensions have compiled code that a cacheable statement may run.
	CompiledExtensions []string
	// FunctionChecksums has the part of ChecksumSQL of all users' functions of a name, and OperatorChecksum that of
	// the users' operators and casts.
	FunctionChecksums map[string]int64
	OperatorChecksum  int64
}

// ResultRelation completes a Relation.
type ResultRelation struct {
	// Version changes with its definition, its rights, its storage and the triggers that report its changes.
	Version int64
	// OwnVersion also changes when its own token is switched off or on, which results by value outlast.
	OwnVersion int64
	Checksum   int64 // its part of ChecksumSQL
	Partition  bool
	Unlogged   bool
	Subscribed bool   // logical replication writes it, and fires no statement trigger
	Token      string // the id that it reports; empty: its trigger is missing or does not work
	Keyed      string // the columns whose values it reports, with commas between
	KeyedOnly  bool   // it reports its own id only with its bulk token
	Hooked     bool   // a user's code casts or compares it, or one of its columns
	// NamesRelations says that it has a regclass, regtype, regrole or regdatabase, whose text changes with DDL of an
	// object that no result depends on.
	NamesRelations bool
	// Times has its columns of a date or time type. True: it is timetz, whose input depends on today's zone offset.
	Times map[string]bool
	View  *View
}

// View is what the stored query of a view uses.
type View struct {
	Relations []uint32
	Functions []string // also those behind casts, and behind the users' operators
	// Unfit says that it locks or samples rows, reads a system column, a regclass or the clock, or casts text to a time
	// or domain.
	Unfit    bool
	ZoneTime bool
}
