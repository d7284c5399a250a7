package check

import (
	"slices"
)

// Level says what a finding means once rows are on several shards. Levels are ordered.
type Level int

const (
	// Note is something that an operator should know.
	Note Level = iota
	// Conditional says that statements are right only while the rows meet a condition that nothing enforces.
	Conditional
	// Immovable keeps the table's rows from being moved or copied. Statements are not affected.
	Immovable
	// Wrong says that statements would fail, or give another result than on one server.
	Wrong
)

func (l Level) String() string { return [...]string{"note", "conditional", "immovable", "wrong"}[l] }

// Kind names a rule.
type Kind string

// The kinds of findings about one table.
const (
	Missing      Kind = "missing"       // the layout names a table that the database lacks
	NotATable    Kind = "not_a_table"   // it is a view, a partition or the like
	DottedName   Kind = "dotted_name"   // see pgcatalog.Table.HasDot
	Inheritance  Kind = "inheritance"   // or, for a reference table, partitioning
	NoPrimaryKey Kind = "primary_key"   // or, for a reference table, a deferrable one
	NoShardKey   Kind = "no_shard_key"  // the table lacks the column
	ShardKeyType Kind = "shard_key"     // the column's type or collation does not fit
	NullShardKey Kind = "null_key"      // the column may be null
	OtherGuard   Kind = "other_guard"   // the table is sharded already, and not as the layout says
	Unguarded    Kind = "unguarded"     // it lacks ringside's triggers, as a table does that has replaced another
	GuardBroken  Kind = "guard_broken"  // its guard needs a repair
	Rules        Kind = "rules"         // of a reference table
	LargeObjects Kind = "large_objects" // a column can refer to some
	Unmutable    Kind = "enabled_triggers"
	LocalUnique  Kind = "unique"   // an index lacks the shard key
	Unprobed     Kind = "unprobed" // and its values cannot be checked on the other shards
)

// The kinds of findings about a foreign key. Table is the one that refers, and Other the one that is referred to.
const (
	ToSharded Kind = "to_sharded" // from a home or a reference table to a sharded one
	ToHome    Kind = "to_home"    // from a sharded or a reference table to a home table
	Link      Kind = "links"      // between sharded tables, without joining their shard keys
)

// The kinds of findings about the role that has read the description.
const (
	NotOwned    Kind = "ownership"
	NoCreate    Kind = "schema"
	RowSecurity Kind = "row_security"
	NoRights    Kind = "rights"
	CannotMute  Kind = "triggers"
)

// The kinds of the findings of Differences.
const (
	Differs       Kind = "differs"        // the definitions do
	OneSided      Kind = "one_sided"      // only one shard has the table
	GuardsDiffer  Kind = "guards_differ"  // the shards have not sharded it alike
	OtherEncoding Kind = "other_encoding" // of the databases
)

// Finding is one way in which a database does not fit a layout. It is comparable.
type Finding struct {
	Kind  Kind
	Level Level
	Table string // schema.name, unquoted; of a partition, that of its root
	// Object names the column, index, constraint or trigger, quoted. It is empty if the finding is of the whole table.
	Object string
	Other  string // a second table that it concerns, named as Table is

	Message string // what is the case. It names the table, and no shard unless it compares two.
	Cure    string // what to do; it may be empty for a Note
	SQL     string // statements that carry out the Cure, one in each line; empty if it takes a decision first
}

// String returns the message with its cure.
func (f Finding) String() string {
	if f.Cure == "" {
		return f.Message
	}
	return f.Message + ": " + f.Cure
}

// Concerns reports whether the finding is about a table, which is named as Table is.
func (f Finding) Concerns(table string) bool { return f.Table == table || f.Other == table }

// Blocks reports whether the finding refuses a move, or a copy of a reference table.
func (f Finding) Blocks() bool { return f.Level >= Immovable }

// BlocksSharding reports whether the finding keeps a table from getting its guard. The others only matter once rows
// move, so they may be cured later: tables that foreign keys join are sharded one command after the other.
func (f Finding) BlocksSharding() bool {
	switch f.Kind {
	case Missing, NotATable, Inheritance, NoPrimaryKey, NoShardKey, ShardKeyType, NullShardKey, OtherGuard, NotOwned,
		NoCreate, DottedName:
		return true
	}
	return false
}

// Added returns the findings of after that before lacks. Their words do not count, since those name other objects too.
func Added(before, after []Finding) []Finding {
	identity := func(f Finding) Finding {
		return Finding{Kind: f.Kind, Level: f.Level, Table: f.Table, Object: f.Object}
	}
	known := map[Finding]bool{}
	for _, f := range before {
		known[identity(f)] = true
	}
	return slices.DeleteFunc(slices.Clone(after), func(f Finding) bool { return known[identity(f)] })
}

// Texts returns the String of each finding that meets a condition, and each text once.
func Texts(findings []Finding, keep func(Finding) bool) (texts []string) {
	seen := map[string]bool{}
	for _, f := range findings {
		if text := f.String(); keep(f) && !seen[text] {
			seen[text], texts = true, append(texts, text)
		}
	}
	return texts
}
