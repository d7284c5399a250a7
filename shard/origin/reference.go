package origin

// The statements by which the SQL endpoint writes reference tables, in a client's sessions. See sql/51-replicate.sql
// and sql/52-define.sql for their arguments and results.
const (
	WriteReferencesSQL = `select from ringside.write_references()`
	TakeReferencesSQL  = `select shards, chunk from ringside.take_references($1, $2)`
	StageReferencesSQL = `select ringside.stage_references($1)`
	ApplyReferencesSQL = `select ringside.apply_references()`

	BeginDefinitionSQL = `select ringside.begin_definition()`
	EndDefinitionSQL   = `select name, digest from ringside.end_definition()`
	ResendReferenceSQL = `select ringside.resend_reference($1)`
)

// ReferenceGuard is the constraint that an RS001 names if a statement would change only one copy of a reference table.
const ReferenceGuard = "ringside_reference"
