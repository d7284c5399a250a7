package cacheable

import (
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/syntax"
)

// MaxText bounds the text of a cacheable statement, and its parameters together, in bytes.
const MaxText = 64 << 10

// Select is what the result of a SELECT depends on, as far as its shape tells. Only one goroutine may use it.
type Select struct {
	// ASCII says that its names mean the same in every encoding.
	ASCII   bool
	History History
	Cost    Cost
	// ParamUses says how often it has each parameter, by its number.
	ParamUses map[int32]int
	// BeyondHome says that it has last read a table that is not only on the home shard. The caller keeps it.
	BeyondHome bool
	// FetchedInPortions says that a client has asked for more rows after a limit. The caller keeps it too.
	FetchedInPortions bool

	refusal string // whatever the schema is

	relations []name
	ctes      []string
	functions []string
	fields    []string // that follow a dot, and so may be calls: t.f stands for f(t)
	operators []string
	casts     []string // the types' names
	asTimes   []string // the columns that are cast to a date or time
	aliases   []string // that it gives to columns

	last judged
}

type name struct{ schema, name string }

// Of returns the Select of a statement. tree is that of text, and a SelectStmt.
func Of(tree *ast.Node, text *syntax.Scanned) *Select {
	s := &Select{ASCII: !slices.ContainsFunc(text.Shape, func(c byte) bool { return c >= utf8.RuneSelf })}
	if len(text.Shape) > MaxText {
		return &Select{refusal: TooLong}
	}
	syntax.Walk(tree, func(node syntax.Message) bool {
		if s.refusal == "" {
			s.refusal = s.note(node)
		}
		return s.refusal == ""
	})
	if s.refusal != "" {
		return &Select{refusal: s.refusal}
	}
	for _, list := range []*[]string{&s.ctes, &s.functions, &s.fields, &s.operators, &s.casts, &s.asTimes, &s.aliases} {
		slices.Sort(*list)
		*list = slices.Clone(slices.Compact(*list))
	}
	return s
}

// Reasons that callers give too.
const (
	TooLong   = "its text or its parameters exceed 64 KiB"
	UsesClock = "a value has one of the words now, today, tomorrow and yesterday"
)

const (
	castsText    = "it may cast text to a date or time, and the text may be 'now'"
	systemColumn = "it reads a system column"
	locksRows    = "it locks rows"
)

// note takes one node, and returns why no statement with it is cacheable, or "".
func (s *Select) note(node syntax.Message) string {
	switch n := node.(type) {
	case *ast.RangeVar:
		if r := (name{n.Schemaname, n.Relname}); !slices.Contains(s.relations, r) {
			s.relations = append(s.relations, r)
		}
	case *ast.CommonTableExpr:
		s.ctes, s.aliases = append(s.ctes, n.Ctename), append(s.aliases, syntax.Names(n.Aliascolnames)...)
	case *ast.Alias:
		s.aliases = append(append(s.aliases, n.Aliasname), syntax.Names(n.Colnames)...)
	case *ast.ResTarget:
		s.aliases = append(s.aliases, outputName(n))
	case *ast.ColumnRef:
		_, last := syntax.QualifiedName(n.Fields)
		if slices.Contains([]string{"xmin", "xmax", "cmin", "cmax", "ctid", "tableoid"}, last) {
			return systemColumn
		}
		if len(n.Fields) > 1 && last != "" {
			s.fields = append(s.fields, last)
		}
	case *ast.A_Indirection:
		s.fields = append(s.fields, syntax.Names(n.Indirection)...)
	case *ast.FuncCall:
		_, function := syntax.QualifiedName(n.Funcname)
		s.functions = append(s.functions, function)
		if len(n.Args) == 1 && isTime(function) { // date(x) is a cast
			return s.noteCast(function, n.Args[0])
		}
	case *ast.TypeCast:
		_, to := syntax.QualifiedName(n.TypeName.GetNames())
		return s.noteCast(to, n.Arg)
	case *ast.A_Expr:
		s.noteOperator(n.Name)
	case *ast.SubLink:
		s.noteOperator(n.OperName)
	case *ast.SortBy:
		s.noteOperator(n.UseOp)
	case *ast.ParamRef:
		if s.ParamUses == nil {
			s.ParamUses = map[int32]int{}
		}
		s.ParamUses[n.Number]++
	case *ast.LockingClause:
		return locksRows
	case *ast.SQLValueFunction:
		return "it asks for the time or the session, as CURRENT_DATE does"
	case *ast.RangeTableSample:
		return "it has TABLESAMPLE"
	case *ast.InsertStmt, *ast.UpdateStmt, *ast.DeleteStmt, *ast.MergeStmt, *ast.IntoClause:
		return "it writes"
	case *ast.Node, *ast.List, *ast.String, *ast.Integer, *ast.Float, *ast.Boolean, *ast.BitString, *ast.A_Const,
		*ast.A_Star, *ast.A_Indices, *ast.A_ArrayExpr, *ast.TypeName, *ast.CollateClause,
		*ast.SelectStmt, *ast.WithClause, *ast.JoinExpr, *ast.RangeSubselect, *ast.RangeFunction, *ast.WindowDef,
		*ast.GroupingSet, *ast.GroupingFunc, *ast.BoolExpr, *ast.NullTest, *ast.BooleanTest, *ast.CaseExpr,
		*ast.CaseWhen, *ast.CoalesceExpr, *ast.MinMaxExpr, *ast.RowExpr, *ast.NamedArgExpr:
	default:
		return "it has syntax that the cache does not know, such as that of XML or SQL/JSON"
	}
	return ""
}

// outputName returns the name under which an enclosing query sees a result column, if that may be the name of a
// table's column of another type. A server names an expression after a column or function in it.
func outputName(target *ast.ResTarget) string {
	if target.Name != "" || target.Val.GetColumnRef() != nil {
		return target.Name
	}
	for value := target.Val; ; {
		switch {
		case value.GetTypeCast() != nil:
			if _, to := syntax.QualifiedName(value.GetTypeCast().TypeName.GetNames()); isTime(to) {
				return ""
			}
			value = value.GetTypeCast().Arg
		case value.GetColumnRef() != nil:
			_, column := syntax.QualifiedName(value.GetColumnRef().Fields)
			return column
		case value.GetFuncCall() != nil:
			_, function := syntax.QualifiedName(value.GetFuncCall().Funcname)
			return function
		case value.GetAConst() != nil, value.GetAExpr() != nil, value.GetParamRef() != nil:
			return ""
		default:
			return anyName
		}
	}
}

// anyName among the aliases stands for one that is not worked out.
const anyName = "*"

func (s *Select) noteOperator(qualified []*ast.Node) {
	if _, operator := syntax.QualifiedName(qualified); operator != "" {
		s.operators = append(s.operators, operator)
	}
}

func (s *Select) noteCast(to string, value *ast.Node) string {
	s.casts = append(s.casts, to)
	if strings.HasPrefix(strings.TrimPrefix(to, "_"), "reg") && to != "regconfig" || to == "aclitem" {
		return "it casts to a type such as regclass"
	}
	if isTime(to) && !s.notText(value) {
		return castsText
	}
	return ""
}

// notText reports whether a value that is cast to a time cannot be a text that the statement's values lack. It leaves
// the types of columns to Judge.
func (s *Select) notText(value *ast.Node) bool {
	switch n := value.GetNode().(type) {
	case *ast.Node_AConst, *ast.Node_ParamRef:
		return true
	case *ast.Node_ColumnRef:
		_, column := syntax.QualifiedName(n.ColumnRef.Fields)
		s.asTimes = append(s.asTimes, column)
		return true
	case *ast.Node_TypeCast:
		_, to := syntax.QualifiedName(n.TypeCast.TypeName.GetNames())
		return isTime(to) || n.TypeCast.TypeName.GetTypmods() == nil && to == "text" && s.notText(n.TypeCast.Arg)
	case *ast.Node_AArrayExpr:
		return !slices.ContainsFunc(n.AArrayExpr.Elements, func(e *ast.Node) bool { return !s.notText(e) })
	case *ast.Node_AExpr:
		_, operator := syntax.QualifiedName(n.AExpr.Name)
		return n.AExpr.Kind == ast.A_Expr_Kind_AEXPR_OP && (operator == "+" || operator == "-")
	case *ast.Node_FuncCall:
		switch _, function := syntax.QualifiedName(n.FuncCall.Funcname); function {
		case "min", "max":
			return len(n.FuncCall.Args) == 1 && s.notText(n.FuncCall.Args[0])
		case "date_trunc", "date_bin", "timezone", "to_date", "to_timestamp", "make_date", "make_timestamp", "date":
			return true
		}
	}
	return false
}

// isTime reports whether the built-in type of that name reads 'now' as the present time.
func isTime(typeName string) bool {
	switch strings.TrimPrefix(typeName, "_") {
	case "date", "time", "timetz", "timestamp", "timestamptz", "daterange", "tsrange", "tstzrange", "datemultirange",
		"tsmultirange", "tstzmultirange":
		return true
	}
	return false
}
