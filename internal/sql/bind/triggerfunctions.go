package bind

import "strings"

// TriggerFunctions returns the OID of a relation, named schema.name, and those of its triggers' functions. The first is
// 0 if the schema lacks the relation.
func (s *Schema) TriggerFunctions(relation string) (oid uint32, functions []uint32) {
	schema, name, _ := strings.Cut(relation, ".")
	r := s.behavior.draws.relations[s.behavior.relations[Name{schema, name}]]
	if r == nil {
		return 0, nil
	}
	for _, code := range r.Code {
		if code.Kind == "trigger" {
			functions = append(functions, code.Function)
		}
	}
	return r.OID, functions
}

// HasRelation reports whether the schema has a user's relation with this OID.
func (s *Schema) HasRelation(oid uint32) bool { return s.behavior.draws.relations[oid] != nil }
