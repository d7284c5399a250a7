package bind

import (
	"slices"
	"strconv"
)

// scope is what the column names in an expression can stand for. Where the server would find a name ambiguous, any
// answer will do, since the statement fails on every shard. Where a name may stand for something unknown, the answer
// must be unknown, and never a column of an outer level.
type scope struct {
	outer   *scope
	sources []source // for qualified names
	columns []column // for the others, and for *
}

// source is an element of FROM.
type source struct {
	name    string    // empty if it is unknown
	table   *relation // if its name may be qualified by a schema
	columns []column
}

type column struct {
	name  string // empty if it is unknown
	value lineage
	gap   bool // it stands for any number of columns
}

// unknownColumns is shared, and never written to.
var unknownColumns = []column{{gap: true}}

func named(s source) *scope { return &scope{sources: []source{s}, columns: s.columns} }

// concat returns a scope within outer that has all of a and b.
func (p *prover) concat(outer, a, b *scope) *scope {
	if !p.spend(len(a.sources) + len(b.sources) + (len(a.columns)+len(b.columns))/8) {
		return &scope{sources: []source{{}}, columns: slices.Clone(unknownColumns)}
	}
	return &scope{outer, slices.Concat(a.sources, b.sources), slices.Concat(a.columns, b.columns)}
}

// lookup returns the lineage of a column, whose name may be qualified.
func (p *prover) lookup(name []string, in *scope) lineage {
	last := len(name) - 1
	if last > 0 {
		in = &scope{columns: p.columnsOf(name[:last], in)}
	}
	for ; in != nil && p.spend(len(in.columns)/8); in = in.outer {
		if value, found := find(in.columns, name[last]); found || hasUnnamed(in.columns) {
			return value
		}
	}
	return nil
}

// columnsOf returns the columns of the source that qualifiers name: table, schema.table or database.schema.table.
func (p *prover) columnsOf(qualifiers []string, in *scope) []column {
	last := len(qualifiers) - 1
	var table *relation
	if last > 0 {
		if table = p.schema.relation(p.path, qualifiers[last-1], qualifiers[last]); table == nil {
			return unknownColumns
		}
	}
	for ; in != nil && p.spend(len(in.sources)/8); in = in.outer {
		unnamed := false
		for _, s := range in.sources {
			if s.name == qualifiers[last] && (table == nil || table == s.table) {
				return s.columns
			}
			unnamed = unnamed || s.name == ""
		}
		if unnamed {
			break
		}
	}
	return unknownColumns
}

func find(columns []column, name string) (value lineage, found bool) {
	i := slices.IndexFunc(columns, func(c column) bool { return c.name == name })
	if i < 0 {
		return nil, false
	}
	return columns[i].value, true
}

func hasUnnamed(columns []column) bool {
	_, found := find(columns, "")
	return found
}

// columnAt returns the column at a position as a list of one, which is unknownColumns if the position is not certain.
func columnAt(columns []column, i int) []column {
	if i >= len(columns) || slices.ContainsFunc(columns[:i+1], func(c column) bool { return c.gap }) {
		return unknownColumns
	}
	return columns[i : i+1]
}

// renamed returns columns of which the first have the names of an alias.
func renamed(columns []column, names []string) []column {
	if len(names) == 0 {
		return columns
	}
	out := make([]column, len(names))
	known := 0
	for i, name := range names {
		out[i].name = name
		if known == i && i < len(columns) && !columns[i].gap {
			out[i].value = columns[i].value
			known++
		}
	}
	if known < len(names) {
		return append(out, unknownColumns...)
	}
	return append(out, columns[known:]...)
}

func valuesColumnName(i int) string { return "column" + strconv.Itoa(i+1) }
