package cdc

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"ringside/shard/keyspace"
)

// publication is what a shard publishes under our name. The zero value: nothing.
type publication struct {
	exists    bool
	mark      string // changes with whatever is done to it, but for its tables
	allTables bool   // FOR ALL TABLES: an operator made it, and tables has those of its EXCEPT clause
	complete  bool   // all kinds of changes, of partitioned tables under their own name
	generated bool   // publish_generated_columns = stored
	tables    map[uint32]published
	others    []string // the database's other publications FOR ALL TABLES
}

type published struct {
	name     tableName
	columns  []string // nil: all
	filtered bool     // by a row filter, which hides changes
	mark     string   // another one when the table was taken out and put in again
}

// relation is a table that stands behind keyspaces, as the shard has it now.
type relation struct {
	oid         uint32
	name        tableName
	kind        string   // pg_class.relkind
	heirs       bool     // tables inherit from it that are no partitions
	ancestors   []uint32 // the tables of which it is a partition, directly or not
	persistence string   // pg_class.relpersistence, 'p' only if all its partitions are as well, and none is foreign
	virtual     []string // its virtual generated columns
	unsent      []string // its stored generated columns, if the server cannot publish them
	// The rows of a partitioned table are logged as their partitions say: each has a replica identity of its own.
	full    bool     // the whole row is the identity, in one partition at least
	keyless bool     // one partition at least has no identity
	named   []string // the columns that each identity has, ascending
}

func (n tableName) quoted() string { return pgx.Identifier{n.schema, n.name}.Sanitize() }

// blocks says why PostgreSQL refuses every UPDATE and DELETE of the table while it is published; "" if it does not.
func (r relation) blocks() string {
	switch {
	case r.keyless:
		return "the table has no replica identity: give it a primary key that is not deferrable, " +
			"or alter table ... replica identity"
	case r.full && len(r.virtual) > 0:
		return fmt.Sprintf("the replica identity full has the virtual column %s, which cannot be published: "+
			"alter table ... replica identity default, or using index", r.virtual[0])
	}
	return ""
}

// unfit says why the changes of the table cannot be followed for a keyspace, "" if they can.
func (r relation) unfit(ks *keyspace.Keyspace) string {
	switch {
	case r.oid == 0:
		return "the table does not exist"
	case r.kind != "r" && r.kind != "p":
		return "it is not a table but a view, a foreign table or the like"
	case r.heirs:
		return "other tables inherit from it, whose changes are not logged as its own"
	case r.persistence != "p":
		return "the table, or a partition of it, is unlogged, temporary or foreign: its changes are not in the log"
	case r.blocks() != "":
		return r.blocks()
	}
	whose := "the table"
	if r.kind == "p" {
		whose = "each of the table's partitions"
	}
	for _, f := range ks.Fields {
		if !slices.Contains(r.named, f.Name) {
			return fmt.Sprintf("column %s is not part of the replica identity of %s (%s): "+
				"alter table ... replica identity using index (the unique index of the key), or full",
				f.Name, whose, strings.Join(r.named, ", "))
		}
		if slices.Contains(r.unsent, f.Name) {
			return fmt.Sprintf("column %s is generated, and only PostgreSQL 18 or newer publishes such columns", f.Name)
		}
	}
	return ""
}

// coverage is which keyspaces can be followed.
type coverage struct {
	byName map[tableName][]*keyspace.Keyspace
	// byOID has the same, since a table that is renamed for a moment is still that table. A keyspace on a partition is
	// also under each ancestor: the server sends a change under the topmost table that is published.
	byOID map[uint32][]*keyspace.Keyspace
	left  map[string]string // why not, by the name of the keyspace
}

// of returns the keyspaces on a table of the change stream.
func (c coverage) of(oid uint32, name tableName) []*keyspace.Keyspace {
	if keyspaces := c.byOID[oid]; keyspaces != nil {
		return keyspaces
	}
	return c.byName[name]
}

// covers says which keyspaces are followed by what is published. Pure.
func (p publication) covers(keyspaces []*keyspace.Keyspace, relations map[string]relation) coverage {
	c := coverage{
		byName: map[tableName][]*keyspace.Keyspace{}, byOID: map[uint32][]*keyspace.Keyspace{}, left: map[string]string{},
	}
	for _, ks := range keyspaces {
		r := relations[ks.Table]
		if why := cmp.Or(r.unfit(ks), p.lacks(ks, r)); why != "" {
			c.left[ks.Name] = why
			continue
		}
		c.byName[r.name] = append(c.byName[r.name], ks)
		for _, oid := range append([]uint32{r.oid}, r.ancestors...) {
			c.byOID[oid] = append(c.byOID[oid], ks)
		}
	}
	return c
}

// excepts reports whether a table, or one that it is a partition of, is in the EXCEPT clause of PostgreSQL 19.
func (p publication) excepts(r relation) bool {
	listed := func(oid uint32) bool {
		_, ok := p.tables[oid]
		return ok
	}
	return p.allTables && (listed(r.oid) || slices.ContainsFunc(r.ancestors, listed))
}

// lacks says what the publication lacks for a keyspace on a table, and the cure; "" if nothing.
func (p publication) lacks(ks *keyspace.Keyspace, r relation) string {
	if p.excepts(r) {
		return fmt.Sprintf("the publication %s is FOR ALL TABLES EXCEPT the table: let a superuser take the table "+
			"out of that clause", Publication)
	}
	have, ok := p.tables[r.oid]
	unlisted := func(f keyspace.Field) bool { return have.columns != nil && !slices.Contains(have.columns, f.Name) }
	var what, cure string
	switch {
	case !ok && !p.allTables:
		what, cure = "lacks the table", addTable(r.name)
	case have.filtered:
		what, cure = "has a row filter for the table", addAnew(r.name)
	case slices.ContainsFunc(ks.Fields, unlisted):
		what, cure = "lacks a column of the key", addAnew(r.name)
	case !p.complete:
		what, cure = "lacks a kind of change, or publish_via_partition_root", setOptions(completeOptions)
	default:
		return ""
	}
	return fmt.Sprintf("the publication %s %s: if that lasts, grant the role of the table's owner to the role of the dsn, "+
		"or let a superuser run %s", Publication, what, cure)
}

// purpose is what a step of altering the publication is good for, from the most urgent.
type purpose uint8

const (
	unblock purpose = iota // writes of a table fail, or would with a generated column in its replica identity
	relax                  // a migration would fail, or make writes fail
	cover                  // changes are to be followed
)

// step is one transaction that alters the publication. It locks one table at most, so that a table which others have
// locked, or which the role does not own, holds up no other.
type step struct {
	purpose purpose
	sql     string
	touched []string // the keyspaces whose changes may have been missed before it
}

const (
	completeOptions  = "publish = 'insert, update, delete, truncate', publish_via_partition_root = true"
	generatedOption  = "publish_generated_columns = stored"
	alterPublication = "ALTER PUBLICATION " + Publication
)

func setOptions(options string) string { return alterPublication + " SET (" + options + ")" }
func addTable(n tableName) string      { return alterPublication + " ADD TABLE ONLY " + n.quoted() }
func dropTable(n tableName) string     { return alterPublication + " DROP TABLE ONLY " + n.quoted() }
func addAnew(n tableName) string       { return dropTable(n) + "; " + addTable(n) }

// steps returns what makes a publication of exactly the tables that can be followed, most urgent first. Tables are
// published whole: a column list would forbid to alter the type of its columns, and would make every update fail once
// the table has another replica identity. Pure.
func (v survey) steps(keyspaces []*keyspace.Keyspace) []step {
	p := v.publication
	wanted := map[uint32]tableName{}
	blocked := map[uint32]bool{}
	uncovered := map[uint32][]string{}
	var fit []string
	for _, ks := range keyspaces {
		r := v.relations[ks.Table]
		blocked[r.oid] = r.blocks() != ""
		if r.unfit(ks) == "" {
			wanted[r.oid], fit = r.name, append(fit, ks.Name)
			if p.lacks(ks, r) != "" {
				uncovered[r.oid] = append(uncovered[r.oid], ks.Name)
			}
		}
	}
	var steps []step
	options := completeOptions
	if v.version >= publishesGenerated {
		options += ", " + generatedOption
		if p.exists && !p.generated {
			steps = append(steps, step{unblock, setOptions(generatedOption), nil})
		}
	}
	if !p.exists {
		steps = append(steps, step{cover, "CREATE PUBLICATION " + Publication + " WITH (" + options + ")", nil})
	} else if !p.complete {
		steps = append(steps, step{cover, setOptions(completeOptions), fit})
	}
	for _, oid := range slices.Sorted(maps.Keys(p.tables)) {
		have := p.tables[oid]
		_, keep := wanted[oid]
		switch {
		case p.allTables: // the table is not published
		case blocked[oid]:
			steps = append(steps, step{unblock, dropTable(have.name), nil})
		case !keep:
			steps = append(steps, step{relax, dropTable(have.name), nil})
		case have.filtered || have.columns != nil: // one transaction, so no change is missed
			steps = append(steps, step{relax, addAnew(have.name), uncovered[oid]})
		}
	}
	for _, oid := range slices.Sorted(maps.Keys(wanted)) {
		if _, has := p.tables[oid]; !has && !p.allTables {
			steps = append(steps, step{cover, addTable(wanted[oid]), uncovered[oid]})
		}
	}
	slices.SortStableFunc(steps, func(a, b step) int { return cmp.Compare(a.purpose, b.purpose) })
	return steps
}
