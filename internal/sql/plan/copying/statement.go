package copying

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/each"
	"ringside/internal/sql/syntax"
)

// Session is what the meaning of a statement and of its data depends on.
type Session struct {
	Version     int    // the server's major version
	Encoding    string // client_encoding
	Backslashes bool   // standard_conforming_strings is off
}

// Statement is COPY FROM STDIN or COPY TO STDOUT.
type Statement struct {
	From          bool
	Schema, Table string   // Schema is empty if the name is not qualified; both are for a query
	Columns       []string // as listed; nil: all but the generated ones

	session Session
	tree    *ast.CopyStmt
}

// Parse reads a statement. Its errors, like those of Statement's methods, are *syntax.Error.
func Parse(sql string, session Session) (*Statement, error) {
	if err := session.canWrite(sql); err != nil {
		return nil, err
	}
	if session.Backslashes && strings.Contains(sql, `\`) {
		return nil, refuse("Set standard_conforming_strings to on.", "its text has a backslash")
	}
	node, err := syntax.Parse(sql)
	if err != nil {
		return nil, refuse("", "%v", err)
	}
	tree := node.GetCopyStmt()
	if tree == nil || tree.Filename != "" || tree.IsProgram {
		return nil, refuse(`Use STDIN or STDOUT, as psql's \copy does.`, "it uses a file or a program of the server")
	}
	s := &Statement{From: tree.IsFrom, session: session, tree: tree}
	s.Schema, s.Table = tree.Relation.GetSchemaname(), tree.Relation.GetRelname()
	if len(tree.Attlist) > 0 {
		s.Columns = syntax.Names(tree.Attlist)
	}
	return s, nil
}

// canWrite refuses a text that the sidecar, which works in UTF-8, and the server would read differently.
func (s Session) canWrite(text string) error {
	if s.Encoding != "UTF8" && !isASCII(text) {
		return refuse("Set client_encoding to UTF8. The option ENCODING names that of the data.",
			"its names or options are not ASCII, and the client's encoding is %s", s.Encoding)
	}
	return nil
}

func isASCII(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r >= utf8.RuneSelf })
}

func refuse(hint, format string, args ...any) error {
	return &syntax.Error{Code: stateNotSupported, Hint: hint,
		Message: "COPY cannot be spread over several shards: " + fmt.Sprintf(format, args...)}
}

// Name returns the table's name in SQL.
func (s *Statement) Name() string {
	if s.Schema == "" {
		return syntax.Quote(s.Table)
	}
	return syntax.Quote(s.Schema, s.Table)
}

// Query returns the SELECT whose rows COPY TO writes. columns are those of a table that it copies.
func (s *Statement) Query(columns []string) (string, error) {
	if s.tree.Query == nil {
		query := "select " + quoteList(columns) + " from only " + s.Name()
		return query, s.session.canWrite(query)
	}
	if s.tree.Query.GetSelectStmt() == nil || s.tree.Query.GetSelectStmt().IntoClause != nil {
		return "", refuse("Run the statement without COPY.", "its query is no plain SELECT")
	}
	query, err := syntax.Deparse(s.tree.Query)
	if err != nil {
		return "", refuse("Simplify the query.", "%v", err)
	}
	return query, s.session.canWrite(query)
}

// withColumns returns COPY FROM with other columns.
func (s *Statement) withColumns(columns []string) (string, error) {
	sql := "copy " + s.Name() + " (" + quoteList(columns) + ") from stdin" + s.options()
	if where := s.tree.WhereClause; where != nil {
		query, err := syntax.Deparse(&ast.Node{Node: &ast.Node_SelectStmt{SelectStmt: &ast.SelectStmt{
			WhereClause: where, Op: ast.SetOperation_SETOP_NONE}}})
		if err != nil {
			return "", refuse("Leave WHERE out.", "%v", err)
		}
		sql += strings.TrimPrefix(query, "SELECT")
	}
	return sql, s.session.canWrite(sql)
}

// quoteList returns names as SQL, with commas between them.
func quoteList(names []string) string {
	quoted := each.Map(names, func(name string) string { return syntax.Quote(name) })
	return strings.Join(quoted, ", ")
}

// options returns the options in parentheses, whichever syntax they were given in.
func (s *Statement) options() string {
	var options []string
	for _, node := range s.tree.Options {
		o := node.GetDefElem()
		text := syntax.Quote(o.Defname)
		switch arg := o.Arg; {
		case arg == nil:
		case arg.GetAStar() != nil:
			text += " *"
		case arg.GetList() != nil:
			text += " (" + quoteList(syntax.Names(arg.GetList().Items)) + ")"
		case arg.GetString_() != nil:
			text += " E'" + strings.NewReplacer(`\`, `\\`, `'`, `''`).Replace(argument(o)) + "'"
		default:
			text += " " + argument(o)
		}
		options = append(options, text)
	}
	if len(options) == 0 {
		return ""
	}
	return " (" + strings.Join(options, ", ") + ")"
}

// argument returns the value of an option that takes a single one. An option without it is true.
func argument(o *ast.DefElem) string {
	switch arg := o.Arg; {
	case arg == nil:
		return "true"
	case arg.GetBoolean() != nil:
		return strconv.FormatBool(arg.GetBoolean().Boolval)
	case arg.GetInteger() != nil:
		return strconv.Itoa(int(arg.GetInteger().Ival))
	case arg.GetFloat() != nil:
		return arg.GetFloat().Fval
	default:
		return arg.GetString_().GetSval()
	}
}

// lists reports whether an option such as FORCE_NULL applies to a column.
func (s *Statement) lists(option, column string) bool {
	arg := syntax.Option(s.tree.Options, option).GetArg()
	return arg.GetAStar() != nil || slices.Contains(syntax.Names(arg.GetList().GetItems()), column)
}
