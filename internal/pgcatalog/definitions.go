package pgcatalog

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

// Definitions are the application's tables in one database, as DefinitionsSQL describes them. Names are unquoted unless
// a field says otherwise. After Decode or Index they are only read, and safe for concurrent use.
type Definitions struct {
	Encoding     string
	LargeObjects bool     // the database has some that are not ringside's
	Tables       []*Table // by schema and name, with partitions, views and foreign tables

	// The following come from other statements, and are nil unless the caller has run those.
	Role *Role     `json:"-"`
	Code *Snapshot `json:"-"`

	byOID  map[uint32]*Table
	byName map[string]*Table // by Plain
}

// Table is a table, a partition, a view or a foreign table that is not temporary.
type Table struct {
	OID          uint32
	File         uint32 // relfilenode, which changes when the table is rewritten or truncated
	Schema, Name string
	QuotedSchema string
	Quoted       string // with its schema
	Kind         string // relkind
	Unlogged     bool
	Extension    bool     // it belongs to one
	Partition    bool     // of its only parent
	ParentOIDs   []uint32 // by partitioning or inheritance
	Estimate     float64  // reltuples; -1: unknown
	ForcedPolicy bool     // row security applies to its owner too

	// HasGuard says that ringside's guard of a sharded table was put on this table, and not only on one above it.
	HasGuard bool
	// GuardDisabled says that the guard is disabled, and the trigger for unique values is missing or disabled too.
	GuardDisabled bool
	// HasReferenceGuard says that it has the row trigger of a reference table.
	HasReferenceGuard bool

	Columns     []TableColumn // in their order
	Keys        []UniqueKey   // by name
	ForeignKeys []*ForeignKey // from it, by name, without those that a partition has from its parent
	Leading     []string      // the columns with which a valid index begins
	Sequences   []ColumnSequence
	Triggers    []TableTrigger

	// Index sets these.
	Parents, Children []*Table      `json:"-"`
	Referrers         []*ForeignKey `json:"-"`

	// The following come from other statements, and are nil unless the caller has run those.
	Access *Access `json:"-"`
	Guard  *Guard  `json:"-"` // also nil if the table has neither a guard nor the column ringside_vnode
	Rules  Rules   `json:"-"`
}

// TableColumn is a column that is not dropped.
type TableColumn struct {
	Name, Quoted string
	Number       int    // attnum
	Version      string // of its row in pg_attribute
	Type         string // as SQL writes it, with its modifier
	Base         uint32 // the OID of its type, or for a domain that of the type at the bottom
	HoldsOIDs    bool   // it is an oid, or a domain or an array of that
	Collation    string // as SQL writes it; empty if the type has none
	Loose        bool   // the collation is nondeterministic
	NotNull      bool
	Generated    string // attgenerated: s (stored), v (virtual) or empty
}

// UniqueKey is a unique index, or that of an exclusion constraint.
type UniqueKey struct {
	Name, Quoted  string
	Columns       []string // without those of INCLUDE; empty for an expression
	Distinguishes []string // those in which two rows conflict only if they have the same value
	Primary       bool
	Exclusion     bool
	Deferrable    bool
	Whole         bool // it is unique, valid and not deferrable, and has neither a predicate nor an expression
	Inherited     bool // it is a partition of an index of the table's parent
}

// ForeignKey is a foreign key.
type ForeignKey struct {
	Name, Quoted       string
	ToOID              uint32
	Columns, Referred  []string
	OnUpdate, OnDelete string   // confupdtype and confdeltype
	Cleared            []string // the columns of ON DELETE SET NULL or SET DEFAULT, if it lists them
	Match              string   // confmatchtype
	Deferrable         bool
	Deferred           bool
	Valid              bool
	Local              bool // its comment vouches that both rows have the same shard key

	From, To *Table `json:"-"` // set by Index; either may be a partition
}

// ColumnSequence is a sequence that a column's default names, or that belongs to the column.
type ColumnSequence struct {
	OID    uint32
	Quoted string // with its schema
	Column string
	// Direct says that the column takes its values as they are.
	Direct                bool
	Start, Increment, Max int64
	Cycle                 bool
}

// TableTrigger is a trigger of the application, or a rule for writes.
type TableTrigger struct {
	Name, Quoted string
	Rule         bool
	BeforeInsert bool   // it acts before a row is inserted
	Enabled      string // tgenabled: O (origin), A (always), R (replica) or D (disabled)
}

// Decode reads the value of DefinitionsSQL.
func Decode(value []byte) (*Definitions, error) {
	d := new(Definitions)
	if err := json.Unmarshal(value, d); err != nil {
		return nil, fmt.Errorf("the description of the tables: %w", err)
	}
	return d.Index(), nil
}

// Index links the tables of d to each other, and returns d. It drops a foreign key to a table that is not listed.
func (d *Definitions) Index() *Definitions {
	d.Tables = slices.DeleteFunc(d.Tables, func(t *Table) bool { return t == nil })
	d.byOID, d.byName = map[uint32]*Table{}, map[string]*Table{}
	for _, t := range d.Tables {
		d.byOID[t.OID], d.byName[t.Plain()] = t, t
	}
	for _, t := range d.Tables {
		for _, oid := range t.ParentOIDs {
			if parent := d.byOID[oid]; parent != nil {
				t.Parents, parent.Children = append(t.Parents, parent), append(parent.Children, t)
			}
		}
		t.ForeignKeys = slices.DeleteFunc(t.ForeignKeys, func(k *ForeignKey) bool {
			return k == nil || d.byOID[k.ToOID] == nil
		})
		for _, k := range t.ForeignKeys {
			k.From, k.To = t, d.byOID[k.ToOID]
			k.To.Referrers = append(k.To.Referrers, k)
		}
	}
	return d
}

// Table returns the table with an OID, or nil.
func (d *Definitions) Table(oid uint32) *Table { return d.byOID[oid] }

// maxName is the number of bytes to which the server cuts a name.
const maxName = 63

// Find returns the table that "schema.name" or "name" stands for, or nil. Without Role, it finds a name without a
// schema only in the schema ringside. It agrees with shard.ResolveTableSQL, but also finds a table by its Plain name if
// it HasDot, so that a check can refuse it.
func (d *Definitions) Find(name string) *Table {
	if t := d.byName[name]; t != nil {
		return t
	}
	parts := strings.Split(name, ".")
	for i, part := range parts {
		parts[i] = strings.ToValidUTF8(part[:min(len(part), maxName)], "")
	}
	if len(parts) > 1 {
		return d.byName[strings.Join(parts, ".")]
	}
	var path []string
	if d.Role != nil {
		path = d.Role.Path
	}
	for _, schema := range append(slices.Clip(path), "ringside") {
		if t := d.byName[schema+"."+parts[0]]; t != nil {
			return t
		}
	}
	return nil
}

// Visible reports whether the name of a table without its schema leads to it too.
func (d *Definitions) Visible(t *Table) bool { return d.Find(t.Name) == t }

// Short returns the quoted name of a table, without its schema if it is visible.
func (d *Definitions) Short(t *Table) string {
	if d.Visible(t) && t.Schema != "ringside" {
		return strings.TrimPrefix(t.Quoted, t.QuotedSchema+".")
	}
	return t.Quoted
}

// Plain returns schema.name, as the cluster's records and ringside's commands have it.
func (t *Table) Plain() string { return t.Schema + "." + t.Name }

// HasDot reports whether its name or that of its schema has a dot. Plain is ambiguous then, so ringside neither places
// nor caches such a table.
func (t *Table) HasDot() bool { return strings.Contains(t.Schema+t.Name, ".") }

// DotReason and DotFix are what every refusal of a table that HasDot says.
const DotReason, DotFix = "its name or that of its schema has a dot", "rename it"

// IsTable reports whether it is an ordinary or a partitioned table.
func (t *Table) IsTable() bool { return t.Kind == "r" || t.Kind == "p" }

// Root returns the top of its partition tree, which may be t.
func (t *Table) Root() *Table {
	for t.Partition && len(t.Parents) > 0 {
		t = t.Parents[0]
	}
	return t
}

// Tree returns t, and then its partitions at all levels.
func (t *Table) Tree() []*Table {
	tree := []*Table{t}
	for i := 0; i < len(tree); i++ {
		if tree[i].Kind == "p" {
			tree = append(tree, tree[i].Children...)
		}
	}
	return tree
}

// Rows estimates how many rows it has, with its partitions.
func (t *Table) Rows() (rows int64) {
	for _, part := range t.Tree() {
		if part.Kind == "r" {
			rows += int64(max(part.Estimate, 0))
		}
	}
	return rows
}

// Column returns the column with a name, or nil.
func (t *Table) Column(name string) *TableColumn {
	if i := slices.IndexFunc(t.Columns, func(c TableColumn) bool { return c.Name == name }); i >= 0 {
		return &t.Columns[i]
	}
	return nil
}

// QuotedColumns returns the quoted names of some of its columns. It leaves out those that it lacks.
func (t *Table) QuotedColumns(names []string) (quoted []string) {
	for _, name := range names {
		if c := t.Column(name); c != nil {
			quoted = append(quoted, c.Quoted)
		}
	}
	return quoted
}

// PrimaryKey returns its primary key, which has no columns if there is none.
func (t *Table) PrimaryKey() UniqueKey {
	if i := slices.IndexFunc(t.Keys, func(k UniqueKey) bool { return k.Primary }); i >= 0 {
		return t.Keys[i]
	}
	return UniqueKey{}
}

// Joins reports whether the key makes a column of From equal to one of To.
func (k *ForeignKey) Joins(column, referred string) bool {
	for i := range min(len(k.Columns), len(k.Referred)) {
		if k.Columns[i] == column && k.Referred[i] == referred {
			return true
		}
	}
	return false
}

// Acts reports whether the key has CASCADE, SET NULL or SET DEFAULT.
func (k *ForeignKey) Acts() bool { return strings.ContainsAny(k.OnUpdate+k.OnDelete, "cnd") }
