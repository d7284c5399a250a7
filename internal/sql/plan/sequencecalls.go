package plan

import (
	"slices"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// This file finds the calls of sequence functions in a text. A Statement cannot keep them, since the texts of one shape
// differ in the lengths and the values of their literals.

// SequenceCall is a call of nextval, setval, currval or lastval.
type SequenceCall struct {
	Function string
	// Start is where its name begins, and Open and Close are where its brackets are.
	Start, Open, Close int
	// Sequence is the name in its first argument, if that is a literal.
	Sequence bind.Name
	// Constant says that its arguments have no parameter and no column, and call at most pg_get_serial_sequence.
	Constant bool
	// InResult says that it is in the list of a SELECT or of RETURNING, where it may give a column its name.
	InResult bool
}

// ReadsLastValues reports whether the statement names currval or lastval.
func (s *Statement) ReadsLastValues() bool { return s.Calls("currval") || s.Calls("lastval") }

// DiscardsSequences reports whether the statement is DISCARD SEQUENCES.
func (s *Statement) DiscardsSequences() bool { return s.releases && s.home == bind.HomeSequences }

// unknownCode is what a statement may draw by code that the schema does not tell.
var unknownCode = &bind.Draws{Any: true, ByCode: true, Reads: true}

// DrawsUnseen reports whether the statement evaluates expressions that it need not show: those of a cursor, of a
// materialized view, or of the columns that DDL fills. DDL that needs to be outside a transaction fills none.
func (s *Statement) DrawsUnseen() bool {
	return s.Kind == DDL && !s.Effects.Has(bind.NoTransaction) || s.names.Refreshes || s.Effects.Has(bind.UsesCursor)
}

// drawsOf leaves out the statement's own calls of nextval and setval.
func drawsOf(s *Statement, schema *bind.Schema, path []string) *bind.Draws {
	switch {
	case s.Kind != Query || s.Effects.Has(bind.Prepares):
		return nil
	case s.names.Body != "" || s.Effects.Has(bind.Executes):
		return unknownCode
	}
	return schema.DrawsOf(&s.names, path)
}

// RunsAtOnce reports whether a text is a query or CALL, and so does not keep its expressions for later as PREPARE,
// DECLARE and CREATE do.
func RunsAtOnce(text []byte, backslashes bool) bool {
	lexer := syntax.NewLexer(text, backslashes)
	first := lexer.Next()
	return slices.ContainsFunc(
		[]string{"select", "insert", "update", "delete", "merge", "with", "values", "call", "("}, first.Is)
}

// SequenceCalls returns the calls of a text in their order, without those in the arguments of another.
func SequenceCalls(text []byte, backslashes bool) (calls []SequenceCall) {
	lexer := syntax.NewLexer(text, backslashes)
	inResult := []bool{false}  // for each open bracket
	var before [3]syntax.Token // the latest first
	for t := lexer.Next(); t.Kind != syntax.EndToken; t = lexer.Next() {
		top := len(inResult) - 1
		switch {
		case t.Is("(") && isSequenceFunction(before):
			call := SequenceCall{Function: before[0].Name(), Start: before[0].Start, Open: t.Start, InResult: inResult[top]}
			if before[1].Is(".") {
				call.Start = before[2].Start
			}
			if call.readArguments(&lexer) {
				calls = append(calls, call)
			}
		case t.Is("("):
			inResult = append(inResult, inResult[top])
		case t.Is(")") && top > 0:
			inResult = inResult[:top]
		case t.Is("select"), t.Is("returning"):
			inResult[top] = true
		case t.Is("from") && !before[0].Is("distinct"), t.Is("where"):
			inResult[top] = false
		}
		before = [3]syntax.Token{t, before[0], before[1]}
	}
	return calls
}

func isSequenceFunction(before [3]syntax.Token) bool {
	return before[0].Kind != syntax.EndToken && len(before[0].Text()) <= len(`"nextval"`) &&
		slices.Contains([]string{"nextval", "setval", "currval", "lastval"}, before[0].Name()) &&
		(!before[1].Is(".") || before[2].Name() == "pg_catalog")
}

// readArguments reads up to the closing bracket, and reports whether there is one.
func (c *SequenceCall) readArguments(lexer *syntax.Lexer) bool {
	c.Sequence, c.Constant = literalName(*lexer), true
	for depth := 1; ; {
		switch t := lexer.Next(); {
		case t.Kind == syntax.EndToken:
			return false
		case t.Is("("):
			depth++
		case t.Is(")"):
			if depth--; depth == 0 {
				c.Close = t.Start
				return true
			}
		case t.Kind != syntax.LiteralToken && t.Kind != syntax.SymbolToken:
			c.Constant = c.Constant && slices.Contains(
				[]string{"pg_catalog", "pg_get_serial_sequence", "regclass", "text", "cast", "as"}, t.Name())
		}
	}
}

// literalName reads an argument such as 'name' or 'schema.name'::regclass.
func literalName(lexer syntax.Lexer) (name bind.Name) {
	text, isString := lexer.Next().StringValue()
	t := lexer.Next()
	for t.Is(":") || t.Is("regclass") {
		t = lexer.Next()
	}
	if !isString || !t.Is(")") && !t.Is(",") {
		return name
	}
	inner := syntax.NewLexer(text, false)
	for t := inner.Next(); t.Kind != syntax.EndToken; t = inner.Next() {
		if !t.Is(".") {
			name = bind.Name{Schema: name.Name, Name: t.Name()}
		}
	}
	return name
}
