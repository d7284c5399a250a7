package sqlroute

// Catalog is what the system catalogs of the home shard say, without temporary objects.
type Catalog struct {
	Relations []CatalogRelation `json:"relations"`
	Functions []CatalogFunction `json:"functions"`
}

// CatalogRelation is a row of pg_class.
type CatalogRelation struct {
	OID    uint32 `json:"oid"`
	Schema string `json:"schema"`
	Name   string `json:"name"`
	Kind   string `json:"kind"` // relkind
	// Parents are the table that it is a partition of, or those that it inherits from.
	Parents  []uint32        `json:"parents"`
	Columns  []CatalogColumn `json:"columns"`  // in their order; none for indexes, sequences and system catalogs
	Uses     Uses            `json:"uses"`     // by its policies and rules, which include the definition of a view
	Triggers []uint32        `json:"triggers"` // the functions of those that are enabled
	// GuardedBy is the shard column that the guard on this table names. It is empty in a partition of that table.
	GuardedBy string `json:"guarded_by"`

	Table uint32 `json:"table"` // of an index
	// Unique says that the index is unique or belongs to an exclusion constraint, which then has the index's name.
	Unique bool `json:"unique"`
	// Distinguishes are the columns in which rows may differ to be no conflict for a unique index.
	Distinguishes []string `json:"distinguishes"`
}

// CatalogColumn is a column that is not dropped. For a domain it has the type at the bottom.
type CatalogColumn struct {
	Name     string `json:"name"`
	Type     uint32 `json:"type"`
	Modifier int32  `json:"modifier"` // atttypmod
	// Loose says that its collation is nondeterministic, so that different texts may be equal.
	Loose bool `json:"loose"`
}

// CatalogFunction is a function, procedure or aggregate.
type CatalogFunction struct {
	OID       uint32 `json:"oid"`
	Schema    string `json:"schema"`
	Name      string `json:"name"`
	Source    string `json:"source"` // empty for compiled code
	Uses      Uses   `json:"uses"`
	Immutable bool   `json:"immutable"`
}

// Uses are the objects that pg_depend records as used by another.
type Uses struct {
	Relations []uint32 `json:"relations"`
	Functions []uint32 `json:"functions"`
}

// ShardedTable is a table whose rows are placed by one column.
type ShardedTable struct {
	Name      string // schema.table, unquoted
	Column    string
	Switching bool // its rows change hands: writes must wait
}
