package check

import (
	"cmp"
	"slices"

	"ringside/internal/pgcatalog"
)

// The OIDs of the types whose text is the same in every session, and equal exactly when the values are.
const int8OID, int2OID, int4OID, textOID, varcharOID, uuidOID = 20, 21, 23, 25, 1043, 2950

// Placeable reports whether a column that is NOT NULL can be a shard key.
func Placeable(c *pgcatalog.TableColumn) bool {
	what, _ := unplaceable(c)
	return what == ""
}

func unplaceable(c *pgcatalog.TableColumn) (what, cure string) {
	switch {
	case !slices.Contains([]uint32{int2OID, int4OID, int8OID, textOID, varcharOID, uuidOID}, c.Base):
		return "is of type " + c.Type, "choose a column of an integer type, uuid, text or varchar"
	case c.Loose:
		return "has the nondeterministic collation " + c.Collation, "choose another column or collation"
	case c.Generated == "v":
		return "is a virtual column", "choose a stored one"
	}
	return "", ""
}

// shardedTable applies the rules of a sharded table, but for those of its foreign keys.
func (j *judge) shardedTable(t *pgcatalog.Table, s Sharded) {
	// Releases have attached tables by the stored column without the later rules, and those keep being served.
	stored := t.Column(pgcatalog.StoredVnode) != nil
	switch {
	case !t.IsTable():
		j.add(NotATable, Wrong, t, "", "%s is not a permanent table", t.Quoted).cure("only those can be sharded")
		return
	case t.Partition && !(stored && t.HasGuard):
		j.add(NotATable, Wrong, t, "", "table %s is a partition", t.Quoted).
			cure("shard table %s instead", t.Root().Quoted)
		return
	}
	if g := t.Guard; g != nil && g.Column != "" && !s.Planned && t.Column(s.Column) == nil { // the guard has followed it
		j.add(GuardBroken, Immovable, t, s.Column, "the shard key of table %s was renamed from %s to %s",
			t.Quoted, s.Column, g.Column).cure("run %s", ShardCommand(s.Table, g.Column))
		s.Column = g.Column
	}
	before := len(j.found)
	if t.Kind == "r" && (len(t.Children) > 0 || len(t.Parents) > 0 && !stored) {
		j.inheritance(t, "table %s takes part in inheritance").
			cure("use declarative partitions, or end it by NO INHERIT")
	}
	j.shardKey(t, s, stored)
	if len(t.PrimaryKey().Columns) == 0 {
		f := j.add(NoPrimaryKey, Immovable, t, "", "table %s has no primary key", t.Quoted).
			cure("add one, since rows are moved by it")
		if !s.Planned {
			f.cure("add one, then run %s", ShardCommand(s.Table, s.Column))
		}
	}
	j.guard(t, s, len(j.found) == before)
	j.triggers(t)
	j.largeObjects(t, "do not move")
	j.uniqueKeys(t, s.Column)
	j.moverRights(t, s)
}

// inheritance notes a finding with the statements that end the inheritance of t.
func (j *judge) inheritance(t *pgcatalog.Table, format string) *Finding {
	f := j.add(Inheritance, Wrong, t, "", format, t.Quoted)
	for _, statement := range EndInheritance(t) {
		f.sql("%s", statement)
	}
	return f
}

// EndInheritance returns the statements that part a table from its parents and children, other than by partitioning.
func EndInheritance(t *pgcatalog.Table) (statements []string) {
	for _, child := range append([]*pgcatalog.Table{t}, t.Children...) {
		for _, parent := range child.Parents {
			if !child.Partition && (child == t || parent == t) {
				statements = append(statements, "alter table "+child.Quoted+" no inherit "+parent.Quoted)
			}
		}
	}
	slices.Sort(statements)
	return statements
}

func (j *judge) shardKey(t *pgcatalog.Table, s Sharded, stored bool) {
	c := t.Column(s.Column)
	switch {
	case c == nil && s.Planned:
		j.add(NoShardKey, Wrong, t, s.Column, "table %s has no column %s", t.Quoted, s.Column).
			cure("name one of its columns, as the server stores the name")
		return
	case c == nil:
		j.add(NoShardKey, Wrong, t, s.Column, "table %s has lost its shard key", t.Quoted).
			cure("keep that column, or run %s", ShardCommand(s.Table, ""))
		return
	case stored:
		return
	}
	if what, cure := unplaceable(c); what != "" {
		j.add(ShardKeyType, Wrong, t, c.Quoted, "column %s of table %s %s", c.Name, t.Quoted, what).cure("%s", cure)
	} else if !c.NotNull {
		j.add(NullShardKey, Wrong, t, c.Quoted, "column %s of table %s may be null", c.Name, t.Quoted).
			cure("make it NOT NULL").sql("alter table %s alter %s set not null", t.Quoted, c.Quoted)
	}
}

// guard checks ringside's triggers on t. fit says that nothing in its definition explains a broken guard.
func (j *judge) guard(t *pgcatalog.Table, s Sharded, fit bool) {
	repair := ShardCommand(s.Table, s.Column)
	switch g := t.Guard; {
	case !t.HasGuard && !s.Planned:
		j.add(Unguarded, Wrong, t, "", "table %s is not attached, so its rows would stay behind", t.Quoted).
			cure("run %s", repair)
	case g == nil:
	case cmp.Or(g.Column, g.StoredFrom, s.Column) != s.Column:
		j.add(OtherGuard, Wrong, t, "", "table %s is sharded by column %s already, not by %s",
			t.Quoted, cmp.Or(g.Column, g.StoredFrom), s.Column).cure("detach it first")
	case g.StoredFrom == "" && t.Column(pgcatalog.StoredVnode) != nil:
		j.add(OtherGuard, Wrong, t, pgcatalog.StoredVnode,
			"column ringside_vnode of table %s is not ringside.vnode(%s::text)", t.Quoted, s.Column).
			cure("rename or drop it")
	case s.Planned || !fit:
	case !g.Complete:
		j.add(GuardBroken, Immovable, t, "", "changes of table %s would not all be noted, since its trigger was "+
			"disabled or its keys changed", t.Quoted).cure("run %s", repair)
	}
}

// Firing returns the names of the triggers and rules that a write of t or of its partitions fires, sorted.
func Firing(t *pgcatalog.Table) (names []string) {
	for _, part := range t.Tree() {
		for _, g := range part.Triggers {
			if g.Enabled == "O" || g.Enabled == "A" {
				names = append(names, g.Quoted)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Muted reports whether rows of t are copied with session_replication_role set, to keep triggers and foreign keys from
// firing.
func Muted(t *pgcatalog.Table) bool { return Joined(t) || len(Firing(t)) > 0 }

// Joined reports whether a foreign key leads from or to t or one of its partitions.
func Joined(t *pgcatalog.Table) bool {
	return slices.ContainsFunc(t.Tree(), func(part *pgcatalog.Table) bool {
		return len(part.ForeignKeys)+len(part.Referrers) > 0
	})
}

func (j *judge) triggers(t *pgcatalog.Table) {
	muted := Muted(t)
	for _, part := range t.Tree() {
		for _, g := range part.Triggers {
			if g.Enabled != "A" && (g.Enabled != "R" || !muted) {
				continue
			}
			keyword := "trigger"
			if g.Rule {
				keyword = "rule"
			}
			j.add(Unmutable, Immovable, t, g.Quoted, "table %s has triggers or rules that cannot be kept from firing "+
				"(enable always, or enable replica): %s", t.Quoted, g.Quoted).
				cure("enable or disable it in the ordinary way").
				sql("alter table %s enable %s %s", part.Quoted, keyword, g.Quoted)
		}
	}
}

// largeObjects judges the columns that can refer to some. fate says what becomes of the objects.
func (j *judge) largeObjects(t *pgcatalog.Table, fate string) {
	for _, c := range t.Columns {
		switch {
		case !c.HoldsOIDs:
		case j.db.LargeObjects:
			f := j.add(LargeObjects, Immovable, t, c.Quoted, "column %s of table %s can refer to large objects, which %s",
				c.Quoted, t.Quoted, fate).
				cure("store the data as bytea, or make the column a bigint if it holds other numbers")
			if c.Base == oidOID {
				f.sql("alter table %s alter %s type bytea using lo_get(%[2]s)", t.Quoted, c.Quoted)
			}
		default:
			j.add(LargeObjects, Note, t, c.Quoted, "table %s: large objects that column %s refers to %s",
				t.Quoted, c.Quoted, fate)
		}
	}
}

// oidOID is the OID of the type oid.
const oidOID = 26

func (j *judge) uniqueKeys(t *pgcatalog.Table, shardKey string) {
	for _, part := range t.Tree() {
		for _, k := range part.Keys {
			if (part == t || !k.Inherited) && !slices.Contains(k.Columns, shardKey) {
				j.add(LocalUnique, Note, t, k.Quoted, "table %s: %s does not include the shard key", t.Quoted, k.Quoted).
					cure("the move fails if both shards have one value")
			}
		}
	}
}
