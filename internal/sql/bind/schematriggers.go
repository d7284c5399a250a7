package bind

import (
	"cmp"
	"regexp"
	"strings"
)

// EachShard is the comment by which a function says that it means each shard's own copy of a table.
const EachShard = "/* ringside: each shard */"

var (
	comments = regexp.MustCompile(`--.*|(?s:/\*.*?\*/)`)
	// relationMentions finds a name, with or without its schema, where SQL expects a relation. A search for mere words
	// would take many a column for a table, and the writes of the trigger's table would be refused for nothing.
	relationMentions = regexp.MustCompile(
		`\b(?:from|join|into|update|using)\s+(?:only\s+)?(?:"?([\pL\w$]+)"?\.)?"?([\pL\w$]+)`)
)

// markTriggers notes the triggers that would see a part of the rows. That of a sharded table would find a home table
// empty, and what it wrote there would be hidden from every statement. That of any other table runs on the home shard
// alone.
func (b *schemaBuilder) markTriggers() {
	home := b.functionsUsing(b.homeTablesByMention())
	sharded := b.functionsUsing(b.shardedTablesByMention())
	for _, o := range b.objects {
		if o.relation == nil {
			continue
		}
		for _, oid := range o.row.Triggers {
			if f := b.functions[oid]; o.relation.kind != shardedRelation {
				o.relation.triggerUses = cmp.Or(sharded[f], o.relation.triggerUses)
			} else {
				o.relation.table.triggerUses = cmp.Or(home[f], o.relation.table.triggerUses)
			}
		}
	}
}

// functionsUsing returns for each function one of the tables that it names, or a function that it calls.
func (b *schemaBuilder) functionsUsing(tables map[Name]string) map[*object]string {
	uses := map[*object]string{}
	for _, o := range b.objects {
		name := firstMention(o.source, tables)
		mark := func(user *object) bool {
			changes := user.relation == nil && uses[user] == ""
			if changes {
				uses[user] = name
			}
			return changes
		}
		if name != "" && mark(o) {
			b.spread(o, mark)
		}
	}
	return uses
}

// shardedTablesByMention is homeTablesByMention for the sharded tables.
func (b *schemaBuilder) shardedTablesByMention() map[Name]string {
	tables := map[Name]string{}
	for _, o := range b.objects {
		if o.relation != nil && o.relation.kind == shardedRelation {
			name := strings.ToLower(o.name.Name)
			tables[Name{Name: name}] = o.relation.table.Name
			tables[Name{strings.ToLower(o.name.Schema), name}] = o.relation.table.Name
		}
	}
	return tables
}

// homeTablesByMention returns the full name of each home table, by its names in lower case with and without the
// schema. A name that a sharded or a reference table has too stands for that one.
func (b *schemaBuilder) homeTablesByMention() map[Name]string {
	tables := map[Name]string{}
	for _, o := range b.objects {
		if o.relation == nil || o.name.Schema == "ringside" {
			continue
		}
		name := strings.ToLower(o.name.Name)
		_, taken := tables[Name{Name: name}]
		switch kind := o.relation.kind; {
		case kind == shardedRelation, kind == referenceRelation:
			tables[Name{Name: name}] = ""
		case kind == materializedRelation, kind == homeRelation && (o.row.Kind == "r" || o.row.Kind == "p"):
			tables[Name{strings.ToLower(o.name.Schema), name}] = o.name.String()
			if !taken {
				tables[Name{Name: name}] = o.name.String()
			}
		}
	}
	return tables
}

// firstMention returns the first of tables that the source of a function names, or nothing.
func firstMention(source string, tables map[Name]string) string {
	if strings.Contains(source, EachShard) {
		return ""
	}
	code := comments.ReplaceAllString(strings.ToLower(source), " ")
	for _, m := range relationMentions.FindAllStringSubmatch(code, -1) {
		if name := tables[Name{m[1], m[2]}]; name != "" {
			return name
		}
	}
	return ""
}
