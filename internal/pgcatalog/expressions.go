package pgcatalog

import (
	"regexp"
	"strconv"
	"strings"
)

// setConfigNode begins a call of set_config in a stored tree.
const setConfigNode = `{FUNCEXPR :funcid 2078 `

// expressionsSQL gives Snapshot.Expressions. pg_depend lacks built-in functions, and pg_get_expr would lock the tables,
// so it searches the stored trees. The expressions of a domain count for each table with a column of that domain too.
const expressionsSQL = `with recursive watched as materialized (
	select p.oid, p.proname from pg_proc p where p.oid < 16384
		and p.proname ~ '^(set_config|pg_(try_)?advisory_.*|pg_((total_)?relation|table|indexes|database)_size)$'
), stored (classid, objid, relation, function, type, kind, name, events, tree) as (
	select w.tableoid, w.oid, w.ev_class, 0::oid, 0::oid, 'rule', w.rulename,
			case w.ev_type when '1' then 0 when '2' then 16 when '3' then 4 else 8 end, concat(w.ev_action, w.ev_qual)
		from pg_rewrite w where w.oid >= 16384
	union all select p.tableoid, p.oid, p.polrelid, 0, 0, 'policy', p.polname, 0, concat(p.polqual, p.polwithcheck)
		from pg_policy p
	union all select f.tableoid, f.oid, f.adrelid, 0, 0, 'default', null, 132, f.adbin::text from pg_attrdef f
	union all select k.tableoid, k.oid, k.conrelid, 0, k.contypid, 'constraint', k.conname, 20, k.conbin::text
		from pg_constraint k where k.contype = 'c'
	union all select t.tableoid, t.oid, t.tgrelid, 0, 0, 'trigger', t.tgname, t.tgtype & 28, t.tgqual::text
		from pg_trigger t where t.tgqual is not null and t.tgname !~ '^ringside_'
	union all select y.tableoid, y.oid, 0, 0, y.oid, 'type', y.typname, 20, y.typdefaultbin::text
		from pg_type y where y.typdefaultbin is not null
	union all select p.tableoid, p.oid, 0, p.oid, 0, 'function', p.proname, 0, concat(p.prosqlbody, p.proargdefaults)
		from pg_proc p where p.oid >= 16384
	union all select o.tableoid, o.oid, 0, 0, 0, 'operator', o.oprname, 0, concat('funcid ', o.oprcode::oid, ' ')
		from pg_operator o where o.oid >= 16384
	union all select c.tableoid, c.oid, 0, 0, 0, 'cast', case c.castcontext when 'i' then '' else '::' end, 0,
			concat('funcid ', c.castfunc, ' ')
		from pg_cast c where c.oid >= 16384
), found as (
	select * from stored s
	where s.tree collate "C" ~ (select 'funcid (' || string_agg(w.oid::text, '|') || ') ' from watched w)
	union all
	select f.classid, f.objid, f.relation, f.function, y.oid, f.kind, f.name, f.events, f.tree
	from found f join pg_type y on f.type <> 0 and f.type in (y.typbasetype, y.typelem)
)
select json_agg(json_build_object('relation', u.relation::int8, 'function', f.function::int8, 'alias', u.alias,
	'kind', f.kind, 'events', f.events, 'on_write', f.events <> 0,
	'name', coalesce(f.name, (select a.attname from pg_attrdef d
		join pg_attribute a on (a.attrelid, a.attnum) = (d.adrelid, d.adnum) where d.oid = f.objid)),
	'local', (f.classid, f.objid) in (select classoid, objoid from vouched),
	'calls', (select json_agg(distinct w.proname) from watched w where strpos(f.tree, concat('funcid ', w.oid, ' ')) > 0),
	'tree', case when strpos(f.tree, '` + setConfigNode + `') > 0 then f.tree end))
from found f, lateral (
	select f.relation, case when f.kind in ('operator', 'cast') then f.name end where f.type = 0
	union all select 0, y.typname from pg_type y where y.oid = f.type
	union all select distinct a.attrelid, null::name from pg_attribute a
		where f.type <> 0 and a.atttypid = f.type and not a.attisdropped
) u (relation, alias)`

// Expression is a stored expression or query that calls set_config, or a built-in function for advisory locks or for
// sizes. One of Relation, Function and Alias says how a statement reaches it.
type Expression struct {
	Relation uint32 `json:"relation"`
	Function uint32 `json:"function"`
	// Alias is the text by which a statement uses a domain, an operator or a cast, as in Function.Aliases.
	Alias *string `json:"alias"`

	Kind    string `json:"kind"` // as of Code, or policy, function, operator or cast; a view is a rule
	Name    string `json:"name"`
	OnWrite bool   `json:"on_write"` // only a write of the relation evaluates it
	Events  Events `json:"events"`   // those writes
	Local   bool   `json:"local"`    // as of a function

	Calls []string `json:"calls"` // the names of those built-in functions
	Tree  string   `json:"tree"`  // a pg_node_tree; empty unless it calls set_config
}

// LastingNames returns the setting of each call that may outlast its transaction, or "" where the name is computed.
func (e Expression) LastingNames() (names []string) {
	for rest := e.Tree; ; {
		var found bool
		if _, rest, found = strings.Cut(rest, setConfigNode); !found {
			return names
		}
		arguments := childNodes(rest)
		if len(arguments) != 3 {
			names = append(names, "")
		} else if local := strings.Contains(constantBytes(arguments[2]), "\x01"); !local {
			names = append(names, constantText(arguments[0]))
		}
	}
}

// childNodes returns the nodes directly inside the node whose fields begin the text.
func childNodes(fields string) (nodes []string) {
	for i, depth, start := 0, 0, 0; i < len(fields) && depth >= 0; i++ {
		switch fields[i] {
		case '\\':
			i++
		case '{':
			if depth == 0 {
				start = i
			}
			depth++
		case '}':
			depth--
			if depth == 0 {
				nodes = append(nodes, fields[start:i+1])
			}
		}
	}
	return nodes
}

var constantNode = regexp.MustCompile(`^\{CONST [^{]*:constvalue \d+ \[([-\d ]*)\]`)

// constantText returns the value of a constant of type text, and nothing for any other node.
func constantText(node string) string {
	const header = 4
	datum := constantBytes(node)
	return datum[min(header, len(datum)):]
}

// constantBytes returns the datum of a constant, and nothing for any other node.
func constantBytes(node string) string {
	var datum []byte
	if m := constantNode.FindStringSubmatch(node); m != nil {
		for field := range strings.FieldsSeq(m[1]) {
			n, _ := strconv.Atoi(field) // the server has printed a char
			datum = append(datum, byte(n))
		}
	}
	return string(datum)
}
