package forecast

import (
	"regexp"

	"ringside/internal/sql/plan"
	"ringside/internal/sql/syntax"
)

// shortenedList matches what PostgreSQL 18 leaves of a list of values.
var shortenedList = regexp.MustCompile(`(\$\d+) /\*, \.\.\. \*/`)

// scanEntry is scan for the text of an entry. It gives a shortened list a second element, since the comment that stands
// for the others would be lost.
func scanEntry(e Entry) (*syntax.Scanned, bool) {
	return scan(shortenedList.ReplaceAllString(e.Text, "$1, $1"))
}

// scan returns the first statement of a text. It reports false if the text ends within a string or a comment.
func scan(text string) (*syntax.Scanned, bool) {
	var scanned syntax.Scanned
	_, err := new(syntax.Scanner).Next([]byte(text), &scanned)
	return &scanned, err == nil && len(scanned.Text) > 0
}

// analyze returns nil for a text that does not parse. pg_stat_statements puts $n also where SQL allows only a string,
// as in "interval $1", or only a name, as in "savepoint $1". So analyze tries those in its place too.
func analyze(text *syntax.Scanned) *plan.Statement {
	if st := plan.Analyze(text); !st.Unparsed {
		return st
	}
	for _, standIn := range []string{"'1'", "p"} {
		repaired, ok := scan(withoutParameters(text.Text, standIn))
		if !ok {
			continue
		}
		if st := plan.Analyze(repaired); !st.Unparsed {
			return st
		}
	}
	return nil
}

func withoutParameters(text []byte, standIn string) string {
	var repaired []byte
	copied := 0
	lexer := syntax.NewLexer(text, false)
	for token := lexer.Next(); token.Kind != syntax.EndToken; token = lexer.Next() {
		if token.Kind == syntax.ParameterToken {
			repaired = append(append(repaired, text[copied:token.Start]...), standIn...)
			copied = token.End
		}
	}
	return string(append(repaired, text[copied:]...))
}
