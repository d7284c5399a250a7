package mover

import (
	"fmt"
	"slices"
	"strings"
)

// refusals says what on one shard speaks against the move, without naming the shard. Pure.
func (f *shardFacts) refusals(keyspaces []string, leaving, coming []uint16) (out []string) {
	refuse := func(format string, args ...any) { out = append(out, fmt.Sprintf(format, args...)) }
	if f.version < schemaVersion {
		refuse("its schema is of version %d: restart a sidecar of this version, or let its role change the schema",
			f.version)
		return out
	}
	if !f.ringside {
		refuse("the role that this sidecar is there may not change what belongs to ringside: " +
			"it must be the one that installed it, or a member of that")
	}
	out = append(out, unmovable(f.tables, f.required, keyspaces)...)
	if f.busy > 0 {
		refuse("%d of the vnodes are in another move that has not been cleaned up: see ringside move status", f.busy)
	}
	if len(coming) > 0 && f.taken > 0 && f.busy == 0 {
		refuse("it owns %d of the vnodes already, although the shard map gives them to others", f.taken)
	}
	if f.owns && len(coming) > 0 {
		refuse("it owns the shard key already, although the map places it elsewhere")
	}
	if f.rows != "" && len(coming) > 0 && f.busy == 0 { // another move's rows may be the only copies
		refuse("table %s holds rows of what is to come already: they would be lost; look at them, then delete them",
			f.rows)
	}
	if f.old != "" && len(leaving) > 0 {
		refuse("a transaction that has written is open for long (%s): the cut-over would wait for it", f.old)
	}
	return out
}

// unmovable says why the tables of one shard cannot be moved. The plan asks, and each cut-over asks again. Pure.
func unmovable(tables []table, required []requirement, keyspaces []string) (out []string) {
	for _, r := range required {
		if why := r.unmet(tables); why != "" {
			out = append(out, why)
		}
	}
	for i := range tables {
		out = append(out, tables[i].refusals(keyspaces)...)
	}
	return distinct(out)
}

// refusals says why the rows of a table cannot be moved, without naming the shard. Both ends of a foreign key give the
// same words. Pure.
func (t *table) refusals(keyspaces []string) (out []string) {
	refuse := func(format string, args ...any) { out = append(out, fmt.Sprintf(format, args...)) }
	switch {
	case len(t.Key) == 0:
		refuse("table %s has no primary key: add one, then run %s", t.Name, t.attaching(keyspaces))
	case t.Kind != "r" && t.Kind != "p":
		refuse("table %s is not an ordinary table, so it cannot be moved: run %s", t.Name, t.detaching())
	case t.Heirs:
		refuse("other tables inherit from table %s, so it cannot be moved: make them partitions, or run %s",
			t.Name, t.detaching())
	case !t.Guarded || t.ShardBy == "":
		refuse("changes of table %s would not all be noted, since its trigger was disabled or its keys changed: run %s",
			t.Name, t.attaching(keyspaces))
	case !t.Stored && !t.Indexed:
		refuse("table %s has no valid index on its vnodes: run %s", t.Name, t.attaching(keyspaces))
	case t.Secured:
		refuse("row security hides rows of table %s from the role that this sidecar is there: "+
			"give the role bypassrls", t.Name)
	case !t.May:
		refuse("the role that this sidecar is there may not read, insert and delete in table %s", t.Name)
	case len(t.Stubborn) > 0 || t.muted() && len(t.Replica) > 0:
		refuse("table %s has triggers or rules that cannot be kept from firing (enable always, or enable replica): %s",
			t.Name, strings.Join(slices.Concat(t.Stubborn, t.Replica), ", "))
	case t.muted() && !t.Mute:
		refuse("table %s has triggers or foreign keys, which the mover must keep from firing: as a superuser, "+
			"grant set on parameter session_replication_role to its role (PostgreSQL 15 or newer), "+
			"or use the administrator's role of a managed service", t.Name)
	}
	if len(t.OIDColumns) > 0 && t.LargeObjects {
		refuse("column %s of table %s can refer to large objects, which do not move: "+
			"store the data as bytea, or make the column a bigint if it holds other numbers",
			strings.Join(t.OIDColumns, ", "), t.Name)
	}
	for _, k := range t.Foreign {
		if why := k.refusal(); why != "" {
			out = append(out, why)
		}
	}
	return out
}

// notes warns of what may go wrong with a table later. The application may see to it that nothing does. Pure.
func (t *table) notes() (out []string) {
	if len(t.Local) > 0 {
		out = append(out, fmt.Sprintf("table %s: %s does not include the shard key: "+
			"the move fails if both shards have one value",
			t.Name, strings.Join(t.Local, ", ")))
	}
	if len(t.Triggers) > 0 {
		out = append(out, fmt.Sprintf("table %s: %s will run on each row's shard, where home tables are empty: "+
			"if it uses one, the SQL port refuses writes of the table, so shard that one by the same key first",
			t.Name, strings.Join(t.Triggers, ", ")))
	}
	if len(t.OIDColumns) > 0 {
		out = append(out, fmt.Sprintf("table %s: large objects that column %s refers to do not move",
			t.Name, strings.Join(t.OIDColumns, ", ")))
	}
	return append(out, t.linkNotes()...)
}

// is reports whether it is the table that a keyspace names, as far as the name tells.
func (t *table) is(keyspace string) bool {
	schema, name, both := strings.Cut(keyspace, ".")
	if !both {
		return t.Relation == keyspace
	}
	return t.Schema == schema && t.Relation == name
}

// attaching is the command by which an operator guards it again.
func (t *table) attaching(keyspaces []string) string {
	name := t.Schema + "." + t.Relation
	if i := slices.IndexFunc(keyspaces, t.is); i >= 0 {
		name = keyspaces[i]
	}
	return shardCommand(name, t.ShardColumn)
}

func (t *table) detaching() string { return "ringside table detach " + t.Schema + "." + t.Relation }

func shardCommand(table, column string) string {
	if column == "" {
		column = "COLUMN"
	}
	return fmt.Sprintf("ringside table shard %s --by %s (in format 1: ringside shard attach %[1]s)", table, column)
}

// shardReasons gathers what shards say, so that a reason that several of them give is told once.
type shardReasons struct {
	order  []string
	shards map[string][]string // by reason
}

func (r *shardReasons) add(shard string, reasons []string) {
	if r.shards == nil {
		r.shards = map[string][]string{}
	}
	for _, why := range reasons {
		if r.shards[why] == nil {
			r.order = append(r.order, why)
		}
		r.shards[why] = append(r.shards[why], "shard "+shard)
	}
}

func (r *shardReasons) list() (out []string) {
	for _, why := range r.order {
		out = append(out, strings.Join(r.shards[why], ", ")+": "+why)
	}
	return out
}

// distinct returns the first of each text, in order.
func distinct(texts []string) (out []string) {
	for _, text := range texts {
		if !slices.Contains(out, text) {
			out = append(out, text)
		}
	}
	return out
}
