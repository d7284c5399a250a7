package check

import (
	"cmp"
	"fmt"

	"ringside/internal/display"
	"ringside/internal/pgcatalog"
)

// Layout says where the rows of tables are, or are to be. A table that it does not name is a home table.
type Layout struct {
	Sharded   []Sharded
	Reference []Reference
	// PerShard has the unique indexes that need hold only within each shard, as schema.name, unquoted.
	PerShard []string
	// Lenient says that the cluster is of a released format, in which code runs although it is not proved local.
	Lenient bool
}

// Sharded is a table whose rows are placed by a column.
type Sharded struct {
	Table  string // as pgcatalog.Definitions.Find takes it
	Column string // unquoted
	// Planned says that the table is yet to get its guard and its index, or to have them repaired.
	Planned bool
}

// Reference is a table of which every shard has a copy.
type Reference struct {
	Table   string // as pgcatalog.Definitions.Find takes it
	Planned bool   // it is yet to get its triggers
}

// Findings applies all rules to one database. They come in the order of the layout, and then of the foreign keys.
func Findings(db *pgcatalog.Definitions, l Layout) []Finding {
	j := newJudge(db, l)
	for _, s := range l.Sharded {
		if t := j.find(s.Table); t != nil && j.hasUsableName(t) {
			j.shardedTable(t, s)
			j.probes(t, s, l)
		}
	}
	for _, r := range l.Reference {
		if t := j.find(r.Table); t != nil && j.hasUsableName(t) {
			j.referenceTable(t, r)
		}
	}
	if j.foreignKeys(); db.Code != nil {
		j.code(l)
	}
	return j.found
}

// judge applies the rules to one database.
type judge struct {
	db *pgcatalog.Definitions
	// sharded has the sharded tables and their partitions.
	sharded   map[*pgcatalog.Table]placement
	reference map[*pgcatalog.Table]bool
	found     []Finding
}

// placement is the sharded table that a table is, or is a partition of.
type placement struct {
	root   *pgcatalog.Table
	column string
}

func newJudge(db *pgcatalog.Definitions, l Layout) *judge {
	j := &judge{db: db, sharded: map[*pgcatalog.Table]placement{}, reference: map[*pgcatalog.Table]bool{}}
	for _, s := range l.Sharded {
		if t := db.Find(s.Table); t != nil {
			for _, part := range t.Tree() {
				j.sharded[part] = placement{t, s.Column}
			}
		}
	}
	for _, r := range l.Reference {
		if t := db.Find(r.Table); t != nil {
			j.reference[t] = true
		}
	}
	return j
}

// find returns a table of the layout, or nil after noting that it is missing.
func (j *judge) find(name string) *pgcatalog.Table {
	t := j.db.Find(name)
	if t == nil {
		j.found = append(j.found, Finding{Kind: Missing, Level: Immovable, Table: name,
			Message: "it has no table " + name,
			Cure:    "create it as it is on the other shards (pg_dump --schema-only), or run " + DetachCommand(name)})
	}
	return t
}

// hasUsableName reports whether the cluster's records can name a table, and notes a finding if not.
func (j *judge) hasUsableName(t *pgcatalog.Table) bool {
	if t.HasDot() {
		j.found = append(j.found, dottedName(t))
	}
	return !t.HasDot()
}

func dottedName(t *pgcatalog.Table) Finding {
	return Finding{Kind: DottedName, Level: Wrong, Table: t.Plain(), Cure: pgcatalog.DotFix,
		Message: fmt.Sprintf("table %s can be neither sharded nor copied, because %s", t.Quoted, pgcatalog.DotReason)}
}

// add notes a finding, and returns it for its cure. The pointer is valid until the next call.
func (j *judge) add(kind Kind, level Level, t *pgcatalog.Table, object, format string, args ...any) *Finding {
	j.found = append(j.found,
		Finding{Kind: kind, Level: level, Table: t.Plain(), Object: object, Message: fmt.Sprintf(format, args...)})
	return &j.found[len(j.found)-1]
}

func (f *Finding) cure(format string, args ...any) *Finding {
	f.Cure = fmt.Sprintf(format, args...)
	return f
}

// sql adds a statement.
func (f *Finding) sql(format string, args ...any) *Finding {
	if f.SQL != "" {
		f.SQL += "\n"
	}
	f.SQL += fmt.Sprintf(format, args...) + ";"
	return f
}

// ShardCommand returns the command that shards a table, or repairs its guard. column may be empty.
func ShardCommand(table, column string) string {
	column = cmp.Or(column, "COLUMN")
	return fmt.Sprintf("%s (in format 1: %s)",
		display.Command("table", "shard", table, "--by", column), display.Command("shard", "attach", table))
}

// DetachCommand returns the command that makes a table a home table.
func DetachCommand(table string) string { return display.Command("table", "detach", table) }

// argument returns the shortest name by which a command finds a table.
func (j *judge) argument(t *pgcatalog.Table) string {
	if j.db.Visible(t) {
		return display.ShellWord(t.Name)
	}
	return display.ShellWord(t.Plain())
}
