package forecast

import (
	"slices"
	"strings"

	"ringside/internal/sql/syntax"
)

// form is what a column is compared with.
type form uint8

const (
	oneValue      form = iota
	severalValues      // a list, alternatives, or both ends of a range
	searchTerm         // a pattern, a text query or the like, which need not be a value of the column
)

// comparison is a column that a statement compares with a parameter.
type comparison struct {
	qualifier, column string // empty if a list or a search has no column of a relation
	form              form
	ranged            bool // the operator is <, >, <=, >= or BETWEEN
	parameter         int  // the n of its first $n
	// query and branch count the words SELECT and OR before the comparison.
	query, branch int
}

var (
	equalOperators  = []string{"=", "<>", "!="}
	rangeOperators  = []string{"<", ">", "<=", ">="}
	searchOperators = []string{
		"like", "ilike", "similar", "~", "~*", "!~", "!~*", "~~", "~~*", "^@", "@@", "@>", "<@", "&&", "?", "?|", "?&",
		"%", "<%", "%>", "<->", "<=>", "<#>",
	}
	// endingWords end a comparison, so that the parameter of a LIMIT is not taken for its value.
	endingWords = []string{
		"and", "or", "then", "select", "from", "where", "join", "group", "order", "limit", "offset", "fetch", "union",
	}
)

// comparisonsIn finds each column that an operator joins with a parameter, as in "lower(name) like $1". Unlike the
// sidecar's narrowing it proves nothing: it serves to guess how many different results a statement has.
func comparisonsIn(text []byte, isColumn func(string) bool) []comparison {
	var f comparisonFinder
	terms := termsOf(text)
	for i, t := range terms {
		rest := terms[i+1:]
		isQualifier := len(rest) > 0 && rest[0].word == "."
		switch {
		case t.parameter > 0:
			f.takeParameter(t.parameter)
		case isQualifier, f.takeWord(t.word, rest):
		case t.name != "" && isColumn(t.name):
			f.takeColumn(qualifierAfter(terms[:i]), t.name)
		}
	}
	return f.found
}

// term is a token, or all the characters of an operator.
type term struct {
	word      string // a keyword or unquoted name in lower case, an operator, or punctuation
	name      string // the identifier that it may be
	parameter int    // the n of $n
}

func termsOf(text []byte) (terms []term) {
	operatorEnd := -1
	lexer := syntax.NewLexer(text, false)
	for token := lexer.Next(); token.Kind != syntax.EndToken; token = lexer.Next() {
		t := term{name: token.Name()}
		switch token.Kind {
		case syntax.WordToken:
			t.word = t.name
		case syntax.SymbolToken:
			t.word = string(token.Text())
		case syntax.ParameterToken:
			t.parameter = token.Number()
		}
		inOperator := token.Kind == syntax.SymbolToken && strings.Contains("+-*/<>=~!@#%^&|?", t.word)
		if inOperator && token.Start == operatorEnd {
			terms[len(terms)-1].word += t.word
		} else {
			terms = append(terms, t)
		}
		if inOperator {
			operatorEnd = token.End
		}
	}
	return terms
}

// qualifierAfter returns the qualifier of the name that follows these terms, or "".
func qualifierAfter(terms []term) string {
	if n := len(terms); n >= 2 && terms[n-1].word == "." {
		return terms[n-2].name
	}
	return ""
}

// comparisonFinder holds the state of comparisonsIn.
type comparisonFinder struct {
	found         []comparison
	open          comparison // the part of a comparison that has been read
	hasOperator   bool       // open lacks only its right side
	query, branch int
}

func (f *comparisonFinder) takeParameter(n int) {
	hasLeftSide := f.open.column != "" || f.open.form != oneValue
	switch {
	case f.hasOperator && hasLeftSide:
		f.open.parameter = n
		f.finish()
	case f.open.column == "":
		f.begin(comparison{parameter: n})
	}
}

func (f *comparisonFinder) takeColumn(qualifier, column string) {
	if followsParameter := f.hasOperator && f.open.parameter > 0; !followsParameter {
		f.begin(comparison{qualifier: qualifier, column: column})
		return
	}
	f.open.qualifier = qualifier
	f.open.column = column
	if f.open.form == severalValues { // "$1 = any (tags)" has one value
		f.open.form = oneValue
	}
	f.finish()
}

// takeWord reports whether a word is an operator or a keyword that matters. rest are the terms after it.
func (f *comparisonFinder) takeWord(word string, rest []term) bool {
	opensBracket := len(rest) > 0 && rest[0].word == "("
	switch {
	case slices.Contains(endingWords, word):
		f.end(word)
		return true
	case slices.Contains(equalOperators, word):
	case slices.Contains(rangeOperators, word):
		f.open.ranged = true
	case slices.Contains(searchOperators, word):
		f.open.form = searchTerm
	case word == "between":
		f.open.ranged = true
		f.open.form = severalValues
	case word == "in" && opensBracket && len(rest) > 1 && rest[1].word == "(": // a list of rows
		f.begin(comparison{form: severalValues})
	case word == "in":
		if opensBracket && hasComma(rest) {
			f.open.form = severalValues
		}
	case opensBracket && (word == "any" || word == "some" || word == "all"):
		f.open.form = max(f.open.form, severalValues)
	case opensBracket && (word == "unnest" || word == "values"):
		f.begin(comparison{form: severalValues})
	default:
		return false
	}
	f.hasOperator = true
	return true
}

// hasComma reports whether the bracket that terms begin with has a comma in it.
func hasComma(terms []term) bool {
	depth := 0
	for _, t := range terms {
		switch t.word {
		case ",":
			return true
		case "(":
			depth++
		case ")":
			depth--
		}
		if depth == 0 {
			break
		}
	}
	return false
}

func (f *comparisonFinder) begin(c comparison) {
	f.open = c
	f.hasOperator = false
}

// end drops the open comparison at one of the endingWords.
func (f *comparisonFinder) end(word string) {
	f.begin(comparison{})
	switch word {
	case "select":
		f.query++
	case "or":
		f.branch++
	}
}

// finish records the open comparison. It has several values if its query has compared the column with another
// parameter, as an alternative or as the other end of a range.
func (f *comparisonFinder) finish() {
	c := f.open
	c.query = f.query
	c.branch = f.branch
	isContinued := func(earlier comparison) bool {
		sameColumn := earlier.query == c.query && earlier.qualifier == c.qualifier && earlier.column == c.column
		isAlternative := earlier.branch != c.branch
		isOtherEnd := earlier.ranged && c.ranged
		return sameColumn && earlier.parameter != c.parameter && (isAlternative || isOtherEnd)
	}
	if c.form == oneValue && slices.ContainsFunc(f.found, isContinued) {
		c.form = severalValues
	}
	f.found = append(f.found, c)
	f.begin(comparison{})
}
