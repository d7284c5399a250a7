package pgcatalog

import (
	"regexp"
	"strconv"
	"strings"
)

// setConfigNode begins a call of set_config in a stored tree.
const setConfigNode = `{FUNCEXPR :funcid 2078 `

// settersSQL gives Snapshot.Setters. pg_depend lacks built-in functions, and pg_get_expr would lock the tables.
const settersSQL = `select json_agg(s) from (
	select w.ev_class::int8, 0::int8, w.ev_type <> '1', concat(w.ev_action, w.ev_qual)
		from pg_rewrite w where w.oid >= 16384
	union all select p.polrelid::int8, 0, false, concat(p.polqual, p.polwithcheck) from pg_policy p
	union all select f.adrelid::int8, 0, true, f.adbin::text from pg_attrdef f
	union all select k.conrelid::int8, 0, true, k.conbin::text from pg_constraint k where k.contype = 'c'
	union all select 0, p.oid::int8, false, concat(p.prosqlbody, p.proargdefaults) from pg_proc p where p.oid >= 16384
) s (relation, function, on_write, tree) where strpos(s.tree collate "C", '` + setConfigNode + `') > 0`

// Setter is a stored expression or query that calls set_config. It belongs to a relation or to a function.
type Setter struct {
	Relation uint32 `json:"relation"`
	Function uint32 `json:"function"`
	OnWrite  bool   `json:"on_write"` // only a write of the relation evaluates it
	Tree     string `json:"tree"`     // a pg_node_tree
}

// LastingNames returns the setting of each call that may outlast its transaction, or "" where the name is computed.
func (s Setter) LastingNames() (names []string) {
	const textHeader = 4
	for rest := s.Tree; ; {
		var found bool
		if _, rest, found = strings.Cut(rest, setConfigNode); !found {
			return names
		}
		arguments := childNodes(rest)
		if len(arguments) != 3 {
			names = append(names, "")
		} else if local := strings.Contains(constantBytes(arguments[2]), "\x01"); !local {
			name := constantBytes(arguments[0])
			names = append(names, name[min(textHeader, len(name)):])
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
