package sqlroute

import (
	"regexp"
	"strings"
)

// eachShard is the comment by which a function says that it means each shard's own copy of a table.
const eachShard = "/* ringside: each shard */"

var (
	comments = regexp.MustCompile(`--.*|(?s:/\*.*?\*/)`)
	// relationMentions finds a name, with or without its schema, where SQL expects a relation. A search for mere words
	// would take many a column for a table, and the writes of the trigger's table would be refused for nothing.
	relationMentions = regexp.MustCompile(
		`\b(?:from|join|into|update|using)\s+(?:only\s+)?(?:"?([\pL\w$]+)"?\.)?"?([\pL\w$]+)`)
)

// markTriggers notes the sharded tables with a trigger that uses a home table. On another shard the trigger would find
// that table empty, and what it wrote there would be hidden from every statement.
func (b *schemaBuilder) markTriggers() {
	homeTables := b.homeTablesByMention()
	for _, o := range b.objects {
		name := firstMention(o.source, homeTables)
		mark := func(user *object) bool {
			changes := user.relation == nil && user.homeTable == ""
			if changes {
				user.homeTable = name
			}
			return changes
		}
		if name != "" && mark(o) {
			b.spread(o, mark)
		}
	}
	for _, o := range b.objects {
		if o.relation == nil || o.relation.kind != shardedRelation {
			continue
		}
		for _, oid := range o.row.Triggers {
			if f := b.functions[oid]; f != nil && f.homeTable != "" {
				o.relation.table.triggerUses = f.homeTable
			}
		}
	}
}

// homeTablesByMention returns the full name of each home table, by its names in lower case with and without the
// schema. A name that a sharded or a reference table has too stands for that one.
func (b *schemaBuilder) homeTablesByMention() map[objectName]string {
	tables := map[objectName]string{}
	for _, o := range b.objects {
		if o.relation == nil || o.name.schema == "ringside" {
			continue
		}
		name := strings.ToLower(o.name.name)
		_, taken := tables[objectName{name: name}]
		switch kind := o.relation.kind; {
		case kind == shardedRelation, kind == referenceRelation:
			tables[objectName{name: name}] = ""
		case kind == materializedRelation, kind == homeRelation && (o.row.Kind == "r" || o.row.Kind == "p"):
			tables[objectName{strings.ToLower(o.name.schema), name}] = displayName(o.name)
			if !taken {
				tables[objectName{name: name}] = displayName(o.name)
			}
		}
	}
	return tables
}

// firstMention returns the first of tables that the source of a function names, or nothing.
func firstMention(source string, tables map[objectName]string) string {
	if strings.Contains(source, eachShard) {
		return ""
	}
	code := comments.ReplaceAllString(strings.ToLower(source), " ")
	for _, m := range relationMentions.FindAllStringSubmatch(code, -1) {
		if name := tables[objectName{m[1], m[2]}]; name != "" {
			return name
		}
	}
	return ""
}
