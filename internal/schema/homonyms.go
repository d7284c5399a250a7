package schema

import (
	"hash/fnv"
	"strconv"
	"strings"

	"ringside/internal/pgcatalog"
)

// A server plans a statement again when an object that it uses changes, but not when a new object shadows that one:
// earlier in the search path, or as a better overload. This file tells when that may have happened.

// name is what a statement calls an object, without its schema.
type name struct{ class, text string }

// homonyms returns a digest of the objects that can shadow another: those that share their name, and the functions of
// operators and casts. It is 0 if there are none.
func homonyms(s pgcatalog.Snapshot) (digest uint64) {
	byName := map[name][]string{}
	add := func(n name, schema string, oid uint32) {
		if schema != "ringside" {
			byName[n] = append(byName[n], schema+"."+strconv.Itoa(int(oid)))
		}
	}
	for _, r := range s.Relations {
		if isIndex := r.Table != 0; !isIndex {
			add(name{"relation", r.Name}, r.Schema, r.OID)
		}
	}
	for _, f := range s.Functions {
		add(name{"function", f.Name}, f.Schema, f.OID)
		for _, operator := range f.Operators {
			add(name{"operator", operator}, f.Schema, f.OID)
		}
		if f.Converts {
			add(name{"cast", strings.Join(f.Aliases, " ")}, f.Schema, f.OID)
		}
	}
	if s.Identifiers != nil {
		for _, t := range s.Identifiers.Types {
			schema, text, _ := strings.Cut(t.Name, ".")
			add(name{"type", text}, schema, t.OID)
		}
	}
	for n, objects := range byName {
		rivalsBuiltIns := n.class == "operator" || n.class == "cast" // a snapshot lists no built-in ones
		if len(objects) == 1 && !rivalsBuiltIns {
			continue
		}
		for _, object := range objects {
			h := fnv.New64a()
			h.Write([]byte(n.class + " " + n.text + " " + object))
			digest += h.Sum64() // a sum has no order
		}
	}
	return digest
}
