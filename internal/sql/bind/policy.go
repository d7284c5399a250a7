package bind

import (
	"fmt"
	"slices"

	"ringside/internal/each"
	"ringside/internal/sql/syntax"
)

// Policy is a row security policy that may read rows which the shard of the row in question lacks. A shard would
// evaluate it all the same, and show a row that one server hides, or the reverse.
type Policy struct {
	Schema, Table, Name string
	// Role is the owner of a view or function through which the statement reaches the table. Empty: the current role.
	Role string

	reads      reads
	writesOnly bool // it is for INSERT, UPDATE or DELETE
}

// PolicyCure is what a user can do about a Policy.
const PolicyCure = "Let it read only reference tables and rows of the same shard key. If it does already, " +
	"say so with the comment 'ringside: local' on the policy or on its function."

// homeState is reads.state, as a message names it.
const homeState = "advisory locks or other state of a session, which are on the home shard"

// RightOnHome reports whether the home shard has all that the policy reads.
func (p Policy) RightOnHome() bool { return p.reads.sharded == "" }

// String says what is wrong with the policy.
func (p Policy) String() string {
	does := "use " + homeState
	if !p.RightOnHome() {
		does = "read " + p.reads.sharded
	} else if p.reads.home != "" {
		does = "read the home table " + p.reads.home
	}
	return fmt.Sprintf("the policy %s of %s.%s may %s", p.Name, p.Schema, p.Table, does)
}

// Policies returns those of all tables. The result is shared: read only.
func (s *Schema) Policies() []Policy { return s.policies }

// PoliciesOf returns those that a statement on a relation may evaluate. The result is shared: read only.
func (s *Schema) PoliciesOf(oid uint32) []Policy {
	if row := s.rows[oid]; row != nil {
		return s.relations[Name{row.Schema, row.Name}].policies
	}
	return nil
}

// PoliciesFor returns those that a statement may evaluate. locks says that it locks rows.
func (s *Schema) PoliciesFor(st *Names, locks bool, path []string) (all []Policy) {
	if len(s.policies) == 0 {
		return nil
	}
	for _, name := range st.Relations {
		r := s.relation(path, name.Schema, name.Name)
		if r == nil {
			continue
		}
		onlyRead := !locks && !slices.Contains(st.Written, name)
		for _, p := range r.policies {
			if !onlyRead || !p.writesOnly {
				all = each.AppendNew(all, p)
			}
		}
	}
	for _, name := range st.Functions {
		f, _ := s.function(path, name.Schema, name.Name)
		all = each.AppendNew(all, f.policies...)
	}
	for word := range wordsOf(st.Body) {
		all = each.AppendNew(all, s.policiesByWord[word]...)
	}
	return all
}

// Any reports whether the statement may use an object that has one of the words as the longest in its name.
func (st *Names) Any(words []string) bool {
	for word := range wordsOf(st.Body) {
		if slices.Contains(words, word) {
			return true
		}
	}
	listed := func(name Name) bool { return slices.Contains(words, longestWord(name.Name)) }
	return slices.ContainsFunc(st.Relations, listed) || slices.ContainsFunc(st.Functions, listed)
}

// markPolicies finds the policies that are not local, and notes each on all objects that lead to its table.
func (b *schemaBuilder) markPolicies() {
	search := newReadSearch(b)
	for _, o := range b.objects {
		if o.relation == nil {
			continue
		}
		for _, row := range o.row.Policies {
			found := search.ofPolicy(o, row)
			if kind := o.relation.kind; kind != shardedRelation && kind != referenceRelation {
				found.home, found.state = "", false // the table's own rows are on the home shard too
			}
			if found != (reads{}) {
				p := Policy{Schema: o.name.Schema, Table: o.name.Name, Name: row.Name, reads: found, writesOnly: row.WritesOnly}
				b.schema.policies = append(b.schema.policies, p)
				b.notePolicy(o, p)
			}
		}
	}
}

// notePolicy notes that a use of o may evaluate p, and so may a use of whatever uses o.
func (b *schemaBuilder) notePolicy(o *object, p Policy) {
	noted := &o.function.policies
	if o.relation != nil {
		noted = &o.relation.policies
	}
	if slices.Contains(*noted, p) {
		return
	}
	*noted = append(*noted, p)
	word := longestWord(o.name.Name)
	b.schema.policiesByWord[word] = each.AppendNew(b.schema.policiesByWord[word], p)
	for _, user := range slices.Concat(o.users, b.mentions[word]) {
		through := p
		// A view reads tables as its owner, but calls functions and security_invoker views as the current role.
		if p.Role == "" && (user.relation == nil || o.relation != nil && o.row.Kind != "v") {
			through.Role = user.runsAs
		}
		b.notePolicy(user, through)
		if user.relation != nil && o.name != (Name{p.Schema, p.Table}) {
			b.notePolicy(user, p) // a policy of o may reach p by a function
		}
	}
}

// confinedToOwnKey reports whether the conditions of a policy read only such rows of sharded tables as have the shard
// key of the row in question. It is the proof of proof.go, for a query that has the condition beside a given key.
func (s *Schema) confinedToOwnKey(table *relation, conditions []string) bool {
	if table.kind != shardedRelation || len(conditions) == 0 {
		return false
	}
	name := syntax.Quote(table.row.Name)
	for _, condition := range conditions {
		sql := fmt.Sprintf("select from %s.%s where %[2]s.%s = $1 and (%s)",
			syntax.Quote(table.row.Schema), name, syntax.Quote(table.table.Column), condition)
		var text syntax.Scanned
		if _, err := new(syntax.Scanner).Next([]byte(sql), &text); err != nil {
			return false
		}
		tree, err := syntax.Parse(sql)
		if err != nil {
			return false
		}
		proof, ok := ProveQuery(s, nil, &text, tree)
		otherKey := func(k keyOperand) bool { return k.operand.param != 1 }
		if !ok || slices.ContainsFunc(proof.keys, otherKey) {
			return false
		}
	}
	return true
}
