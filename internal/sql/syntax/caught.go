package syntax

import (
	"slices"
	"strings"
)

// CaughtInsert is a Query of three statements that inserts one row, and returns a unique violation as a value.
// Sequelize sends it for findOrCreate:
//
//	CREATE OR REPLACE FUNCTION pg_temp.f(OUT r users, OUT detail text) RETURNS RECORD AS $$ BEGIN
//		INSERT INTO users (...) VALUES (...) RETURNING * INTO r;
//		EXCEPTION WHEN unique_violation THEN GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL;
//	END $$ LANGUAGE plpgsql;
//	SELECT (f.r).id, (f.r).email, f.detail FROM pg_temp.f();
//	DROP FUNCTION IF EXISTS pg_temp.f()
type CaughtInsert struct {
	Insert  string // returns the row of the SELECT, whose last column is null
	Columns string // a query with the columns of the SELECT, and no rows
}

// ReadCaughtInsert reports false unless sql has exactly that form, with any names. backslashes is as for NewLexer.
func ReadCaughtInsert(sql []byte, backslashes bool) (CaughtInsert, bool) {
	outer := formReader{lexer: NewLexer(sql, backslashes)}
	if outer.words("create or replace function pg_temp ."); outer.differs {
		return CaughtInsert{}, false
	}
	function := outer.name()
	outer.words("( out")
	row, table := outer.name(), outer.table()
	outer.words(", out")
	detail := outer.name()
	outer.words("text ) returns record as")
	body, _ := outer.lexer.Next().StringValue()

	outer.words("language plpgsql ; select")
	var returned, empty []string
	for !outer.differs && outer.skip("(") {
		outer.same(function, ".")
		outer.same(row, ") .")
		column := string(outer.name().text)
		outer.words(",")
		returned, empty = append(returned, column), append(empty, "(null::"+table+")."+column)
	}
	outer.same(function, ".")
	outer.same(detail, "from pg_temp .")
	outer.same(function, "( ) ; drop function if exists pg_temp .")
	outer.same(function, "( )")
	outer.end()

	inner := formReader{lexer: NewLexer(body, backslashes)}
	inner.words("begin insert into")
	if outer.differs || inner.table() != table {
		return CaughtInsert{}, false
	}
	start := inner.peek().Start
	inner.oneRow(row, detail)
	end := inner.peek().Start
	inner.words("returning * into")
	inner.same(row, "; exception when unique_violation then get stacked diagnostics")
	inner.same(detail, "= pg_exception_detail ; end")
	if inner.end(); inner.differs {
		return CaughtInsert{}, false
	}
	null := "null::pg_catalog.text as " + string(detail.text)
	return CaughtInsert{
		Insert:  "insert into " + table + " " + string(body[start:end]) + "returning " + strings.Join(append(returned, null), ", "),
		Columns: "select " + strings.Join(append(empty, null), ", ") + " where false",
	}, true
}

// formReader reads a text that must have a fixed form. What it returns means nothing once differs is set.
type formReader struct {
	lexer   Lexer
	differs bool
}

func (r *formReader) require(holds bool) { r.differs = r.differs || !holds }

func (r *formReader) peek() Token {
	ahead := r.lexer
	return ahead.Next()
}

// skip reads a word if it is next.
func (r *formReader) skip(word string) bool {
	found := r.peek().Is(word)
	if found {
		r.lexer.Next()
	}
	return found
}

// words reads keywords and symbols, which are separated by spaces.
func (r *formReader) words(list string) {
	for word := range strings.FieldsSeq(list) {
		r.require(!r.differs && r.lexer.Next().Is(word))
	}
}

func (r *formReader) name() Token {
	t := r.lexer.Next()
	r.require(t.Name() != "")
	return t
}

// same reads a name that has occurred before, and the words that follow it.
func (r *formReader) same(name Token, then string) {
	r.require(r.name().Name() == name.Name())
	r.words(then)
}

// table reads a name with or without its schema, and returns it as it is written.
func (r *formReader) table() string {
	text := string(r.name().text)
	if r.skip(".") {
		text += "." + string(r.name().text)
	}
	return text
}

// oneRow reads the part of an INSERT between its table and RETURNING. Its values must not name one of the function's
// variables.
func (r *formReader) oneRow(variables ...Token) {
	if r.skip("default") {
		r.words("values")
	} else {
		r.parentheses(nil)
		r.words("values")
		r.parentheses(variables)
	}
	if r.skip("on") {
		r.words("conflict do nothing")
	}
}

// parentheses reads a pair of them, with anything inside but the end of a statement and the given names.
func (r *formReader) parentheses(without []Token) {
	r.words("(")
	for depth := 1; depth > 0 && !r.differs; {
		t := r.lexer.Next()
		switch {
		case t.Is("("):
			depth++
		case t.Is(")"):
			depth--
		case t.Kind == EndToken, t.Kind == ParameterToken, t.Is(";"), t.Is("found"),
			slices.ContainsFunc(without, func(name Token) bool { return name.Name() == t.Name() }):
			r.differs = true
		}
	}
}

func (r *formReader) end() {
	r.skip(";")
	r.require(r.lexer.Next().Kind == EndToken)
}
