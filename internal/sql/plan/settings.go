package plan

import (
	"slices"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// SessionChanges returns what the code that the statement runs may do to the session, whatever its values,
// and the names in it that the schema lacks.
func (s *Statement) SessionChanges(schema *bind.Schema) (changes bind.SessionChanges, missing []string) {
	defines := s.Effects.Has(bind.Alters) && !s.Effects.Has(bind.Writes)
	switch {
	case defines || s.Effects.Has(bind.Prepares):
		return changes, nil
	case s.Kind == DDL: // TRUNCATE, which fires triggers
		var truncated bind.Names
		for _, name := range s.names.Relations {
			truncated.Changes = append(truncated.Changes, bind.Change{Relation: name})
		}
		return schema.SessionChangesOf(&truncated)
	}
	changes, missing = schema.SessionChangesOf(&s.names)
	changes.Computed = changes.Computed || s.computesSetting
	if s.IsBlock() { // for what its dynamic SQL calls
		called := schema.SessionChangesIn(s.names.Body)
		changes = changes.With(bind.SessionChanges{State: called.State, Names: called.Names})
	}
	return changes, missing
}

// AddVariant adds to r what the statement's code may leave in its session on a shard that has another schema.
func (s *Statement) AddVariant(variant *bind.Schema, path []string, text *syntax.Scanned, r *Route) {
	sets, _ := s.SessionChanges(variant)
	variant.AddIndirectSessionChanges(&sets, text.Shape)
	r.Sets = r.Sets.With(sets)
	leavesState := func(f bind.Name) bool { return variant.CallHarm(path, f)&bind.MayLeaveState != 0 }
	if slices.ContainsFunc(s.names.Functions, leavesState) {
		r.Effects |= s.Effects
		r.LeavesNoState, r.Plain = false, nil
	}
}

// noteComputedSetting follows the analysis of a statement.
func (a *analyzer) noteComputedSetting() {
	if a.Effects.Has(bind.ChangesSettings) && a.Calls("set_config") && slices.Contains(a.settings, AnySetting) {
		a.computesSetting = bind.ComputesSettingName(string(a.text.Text))
		a.Cacheable = a.Cacheable && a.computesSetting // is_local may be a literal
	}
}

// addGivenSettings adds to r.Sets what only the text and the parameters of a query show.
func (r *Route) addGivenSettings(schema *bind.Schema, text *syntax.Scanned, params *bind.Params) {
	schema.AddIndirectSessionChanges(&r.Sets, text.Shape)
	if !r.Sets.RunsGivenSQL {
		return
	}
	for i, literal := range text.Literals {
		if literal.Kind >= syntax.StringLiteral {
			value, _ := syntax.AppendString(nil, text.LiteralText(int32(i)), literal.Kind)
			r.Sets = r.Sets.With(schema.SessionChangesBy(value))
		}
	}
	if params != nil {
		for _, value := range params.Values {
			r.Sets = r.Sets.With(schema.SessionChangesBy(value))
		}
	}
}
