package plan

import (
	"slices"

	"ringside/internal/sql/bind"
)

// Reach is what a statement may read and change under one schema and search path. Its slices are shared: read only.
type Reach struct {
	// Effects are those of the Statement, without Writes and Opaque where they come only from calls of functions that
	// the schema proves harmless.
	Effects bind.Effects
	// Tables are the relations that it names, as schema.name, sorted and distinct. A name that the schema lacks is as
	// the client wrote it. What views, functions, triggers and cascades reach is not among them.
	Tables  []string
	Written []string // those of Tables that are the targets of INSERT, UPDATE, DELETE, MERGE or COPY
	// RunsTriggers says that one of its writes may run a user's trigger or rule, also by a cascade. It is true if
	// that is unknown, as for code that the router does not see.
	RunsTriggers bool
	// HidesCalls says that it may call functions that it does not name, whose effects are not among Effects.
	HidesCalls bool
	// LikelyReads says that it has Writes only for calls of functions that are not expected to write.
	LikelyReads bool
	// LeavesNoState says that it has Opaque only for calls of functions that leave nothing in the session.
	LeavesNoState bool
	// CallsUsers says that it runs a user's function or a prepared statement that it names, or a DO block.
	CallsUsers bool
	// Unique says how it may give rows values that must be unique on all shards.
	Unique bind.UniqueWrites
	// Plain is nil unless it is a write of one ordinary table, and has no effect but on rows and sequences.
	Plain *bind.PlainWrite
	// Draws are the sequences that it may use besides those of its own calls of nextval and setval. nil: none.
	Draws *bind.Draws
	// Sets and Missing are the results of Statement.SessionChanges.
	Sets    bind.SessionChanges
	Missing []string
}

// callsUnlisted stands in a Statement's effects for those of unlisted functions, until Analyze is done.
const callsUnlisted bind.Effects = 1 << 31

func reachOf(s *Statement, schema *bind.Schema, path []string) Reach {
	r := Reach{
		Effects: s.Effects, HidesCalls: schema.HidesCalls(path, s.names.Relations),
		Tables: qualified(s.names.Relations, schema, path), Written: qualified(s.names.Written, schema, path),
	}
	r.Draws = drawsOf(s, schema, path)
	r.Sets, r.Missing = s.SessionChanges(schema)
	r.CallsUsers = s.Effects.Has(bind.Executes) || s.Kind == Query && s.names.Body != ""
	triggered := slices.ContainsFunc(s.names.Written, func(name bind.Name) bool { return schema.RunsTriggers(path, name) })
	if s.fromCalls != 0 {
		r.judgeCalls(s, schema, path, triggered)
	}
	r.RunsTriggers = r.Effects.Has(bind.Opaque) || r.Effects.Has(bind.Writes) && len(r.Written) == 0 || triggered
	if r.Effects.Has(bind.Writes) {
		r.Unique = schema.UniqueWrites(s.outline, &s.names, path)
	}
	runsAsItIs := s.method == Insert || s.method == Scatter // not within EXPLAIN, COPY or PREPARE
	if runsAsItIs && r.Effects&^(bind.Locks|bind.Traces) == bind.Writes {
		r.Plain = schema.PlainWrite(s.outline, &s.names, path)
	}
	return r
}

// judgeCalls takes from the effects of a statement's calls what the schema rules out. triggered says that the
// statement's own writes may run a trigger.
func (r *Reach) judgeCalls(s *Statement, schema *bind.Schema, path []string, triggered bool) {
	var harm bind.Harm
	for _, name := range s.names.Functions {
		harm |= schema.CallHarm(path, name)
	}
	if harm == 0 {
		r.Effects &^= s.fromCalls
		return
	}
	r.LikelyReads = s.fromCalls.Has(bind.Writes) && harm&bind.LikelyWrites == 0
	r.LeavesNoState = s.fromCalls.Has(bind.Opaque) && harm&bind.MayLeaveState == 0 && !r.HidesCalls && !triggered
}

func qualified(names []bind.Name, schema *bind.Schema, path []string) (all []string) {
	for _, name := range names {
		name, _ = schema.Qualify(path, name)
		all = append(all, name.String())
	}
	slices.Sort(all)
	return slices.Compact(all)
}
