package cacheable

import (
	"slices"
	"strings"
	"weak"

	"ringside/internal/each"
	"ringside/internal/enrolment"
)

// Enrolled is a table that `ringside table cache` has recorded.
type Enrolled struct {
	Name     string // schema.table
	Token    string // its id
	Obstacle string // why readers may not use it now, to follow its name; empty: they may
	Paused   bool   // that is the Obstacle
	Keyed    enrolment.Keying
}

// Schema is a Catalog with an index, and with the verdict on each table. It is immutable.
type Schema struct {
	self      weak.Pointer[Schema]
	byName    map[name]*relation
	byOID     map[uint32]*relation
	functions map[string]Function
	operators []string
	types     map[string]bool
	hooks     string
	readers   settingReaders
	tokens    []Tokens    // by enrolled table
	checksums []checksums // by shard, the home shard first
}

// Tokens are those of an enrolled table that its record allows, and that all its triggers report.
type Tokens struct {
	enrolment.Keying
	OwnVersion int64 // belongs in the key of a result that depends on the table's own token
}

func (t *Tokens) restrict(to Tokens) {
	t.Keying = t.Intersection(to.Keying)
	t.OwnVersion += to.OwnVersion
}

// Tokens returns those of an enrolled table.
func (s *Schema) Tokens(table int) Tokens { return s.tokens[table] }

// relation is a Relation with what follows from the others.
type relation struct {
	*Relation
	children []*relation
	enrolled int    // the index of the record of its tree's root
	obstacle string // why a statement that reads it is not cached
	paused   bool   // the obstacle is only that its record is paused
	version  int64  // the sum of those of its tree, on all shards
	guarded  bool   // a part of its tree is
	impure   bool   // reading it may run code, or change the session
}

func (r *relation) qualified() string { return r.Schema + "." + r.Name }

// NewSchema indexes the home shard's catalog. A table counts only if it reports its changes on each other shard that
// has it too. Verdicts name tables by their indexes in enrolled.
func NewSchema(home *Catalog, others []*Catalog, enrolled []Enrolled) *Schema {
	s := index(home, enrolled)
	s.self = weak.Make(s)
	s.operators, s.types, s.hooks = home.Operators, home.Types, home.Hooks
	s.readers = readersOf(&home.ResultFacts)
	s.functions = make(map[string]Function, len(home.Functions))
	for _, f := range home.Functions {
		s.functions[f.Name] = f
	}
	s.checksums = []checksums{checksumsOf(home)}
	for _, c := range others {
		s.checksums = append(s.checksums, checksumsOf(c))
		there := index(c, enrolled)
		for i, k := range there.tokens {
			if c.LooseEquality || c.UTF8 != home.UTF8 {
				k.Columns = ""
			}
			s.tokens[i].restrict(k)
		}
		for _, r := range s.byOID {
			root := s.root(r)
			other := there.byName[name{root.Schema, root.Name}]
			if other == nil {
				continue
			}
			r.version += other.version
			if r.obstacle == "" && r.View == nil {
				r.obstacle = other.obstacle
			}
		}
	}
	return s
}

func index(c *Catalog, enrolled []Enrolled) *Schema {
	s := &Schema{byName: map[name]*relation{}, byOID: map[uint32]*relation{}}
	for i := range c.Relations {
		r := &relation{Relation: &c.Relations[i], version: c.Relations[i].Version}
		s.byName[name{r.Schema, r.Name}], s.byOID[r.OID] = r, r
	}
	for _, r := range s.byOID {
		for _, oid := range r.Parents {
			if parent := s.byOID[oid]; parent != nil {
				parent.children = append(parent.children, r)
			}
		}
	}
	records := make(map[string]int, len(enrolled))
	for i, e := range enrolled {
		records[e.Name] = i
		s.tokens = append(s.tokens, Tokens{Keying: e.Keyed})
	}
	for i := range c.Relations {
		if root := s.byOID[c.Relations[i].OID]; root.View == nil && s.root(root) == root {
			at, known := records[root.qualified()]
			var record *Enrolled
			if known {
				record = &enrolled[at]
			}
			tree := root.tree()
			obstacle, impure := judgeTree(tree)
			paused := obstacle == "" && known && record.Paused
			if obstacle == "" {
				obstacle = judgeRecord(tree, record)
			}
			for _, partition := range tree[1:] {
				root.version += partition.Version
			}
			guarded := slices.ContainsFunc(tree, func(r *relation) bool { return r.Guarded })
			for _, r := range tree {
				r.guarded = guarded
				r.paused = paused
				r.enrolled, r.obstacle, r.impure, r.version = at, obstacle, impure, root.version
				if known {
					reported := enrolment.Keying{Columns: enrolment.Columns(r.Keyed), Only: r.KeyedOnly}
					s.tokens[at].restrict(Tokens{reported, r.OwnVersion})
				}
			}
		}
	}
	return s
}

// root returns the partitioned table at the top of a partition's tree, or r itself.
func (s *Schema) root(r *relation) *relation {
	for r.Partition && len(r.Parents) == 1 && s.byOID[r.Parents[0]] != nil {
		r = s.byOID[r.Parents[0]]
	}
	return r
}

// tree returns r and its partitions.
func (r *relation) tree() []*relation {
	tree := []*relation{r}
	for i := 0; i < len(tree); i++ {
		tree = append(tree, each.Filter(tree[i].children, func(child *relation) bool { return child.Partition })...)
	}
	return tree
}

// judgeTree decides for a table and its partitions, the first of which is the root.
func judgeTree(tree []*relation) (obstacle string, impure bool) {
	root := tree[0]
	for _, rule := range []struct {
		why    string
		impure bool
		holds  func(*relation) bool
	}{
		{"has row security", true, func(r *relation) bool { return r.RowSecurity }},
		{"is, or has, a foreign table", true, func(r *relation) bool { return r.Kind == "f" }},
		{"has a type with casts or comparisons of its own", true, func(r *relation) bool { return r.Hooked }},
		{"takes part in inheritance", true, func(r *relation) bool {
			return !r.Partition && len(r.Parents) > 0 || r.Kind != "p" && len(r.children) > 0
		}},
		{"is a materialized view or a sequence", false, func(r *relation) bool { return r.Kind != "r" && r.Kind != "p" }},
		{"has a column of regclass, regtype, regrole or regdatabase", false, func(r *relation) bool { return r.NamesRelations }},
		{"is unlogged", false, func(r *relation) bool { return r.Unlogged }},
		{"is written by a subscription", false, func(r *relation) bool { return r.Subscribed }},
	} {
		if slices.ContainsFunc(tree, rule.holds) {
			return root.qualified() + " " + rule.why, rule.impure
		}
	}
	return "", false
}

// judgeRecord returns why the record of such a tree keeps it from the cache, or "". record may be nil.
func judgeRecord(tree []*relation, record *Enrolled) (obstacle string) {
	root := tree[0]
	switch {
	case record == nil:
		return root.qualified() + " is not a cached table: see `ringside table cache`"
	case record.Obstacle != "":
		return root.qualified() + " " + record.Obstacle
	case slices.ContainsFunc(tree, func(r *relation) bool { return r.Token != record.Token }):
		return root.qualified() + " lacks its trigger on a shard"
	}
	return ""
}

// lookup resolves a name as a server does. path has the schemas that the role may use, in their order.
func (s *Schema) lookup(n name, path []string) *relation {
	if n.schema != "" {
		return s.byName[n]
	}
	if strings.HasPrefix(n.name, "pg_") { // pg_catalog, which the Schema lacks, may come first
		return nil
	}
	for _, schema := range path {
		if r := s.byName[name{schema, n.name}]; r != nil || schema == "information_schema" {
			return r
		}
	}
	return nil
}

// settingsOnly are the built-in functions that are STABLE only because they depend on settings, or on the catalogs.
var settingsOnly = strings.Fields(`array_to_json array_to_string concat concat_ws convert convert_from convert_to
	date date_add date_part date_subtract date_trunc extract format generate_series json_agg json_agg_strict
	json_build_array json_build_object json_object_agg jsonb_agg jsonb_agg_strict jsonb_build_array jsonb_build_object
	jsonb_object_agg length make_timestamptz money numeric overlaps phraseto_tsquery plainto_tsquery quote_literal
	quote_nullable row_to_json time timestamp timestamptz timetz timezone to_char to_date to_json to_jsonb to_number
	to_timestamp to_tsquery to_tsvector ts_headline websearch_to_tsquery`)

// deterministic reports whether all functions of a name depend on nothing but their arguments, settings and catalogs.
func (s *Schema) deterministic(function string) bool {
	switch f := s.functions[function]; {
	case strings.HasPrefix(function, "pg_"): // some read the catalogs or the storage, and yet are IMMUTABLE
		return false
	case f.Volatility == "s":
		return slices.Contains(settingsOnly, function)
	default:
		return f.Volatility == "i"
	}
}
