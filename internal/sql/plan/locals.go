package plan

import (
	"cmp"
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// Setting is a value that a client has given a run-time parameter.
type Setting struct {
	Name  string // in lower case
	Value string // in UTF-8; for SET, RESET and SHOW, the shape of the statement
	Set   string // the text of such a statement; empty for set_config
	// Plain says that a server takes the value as it is, if the name is an application's own.
	Plain bool
}

// SettingForm describes a statement that does nothing but give settings values, or show one. These forms concern its
// transaction:
//
//	SET LOCAL name = value
//	SELECT set_config(name, value, true), ...
//	SELECT set_config(el->>0, el->>1, true) FROM json_array_elements($1::json) el
//
// And these its session:
//
//	SET and RESET
//	SELECT set_config(name, value, false), ...
//	SHOW name
type SettingForm struct {
	Columns []string // the names of the result's columns; nil for SET and RESET
	Shows   bool     // it is SHOW

	names    []string          // the settings of SET, RESET or SHOW
	oneValue bool              // SET LOCAL has one constant
	calls    [][2]bind.Operand // a name and a value for each column
	pairs    bool              // $1 is a JSON array of names with their values
	params   int
}

// noteSetLocal follows the analysis of a SET that names one setting.
func (a *analyzer) noteSetLocal(set *ast.VariableSetStmt) {
	if set.IsLocal && set.Kind == ast.VariableSetKind_VAR_SET_VALUE {
		oneValue := len(set.Args) == 1 && set.Args[0].GetAConst() != nil
		a.Locals = &SettingForm{names: a.settings, oneValue: oneValue}
	}
}

// capitalized has the built-in settings whose names a server writes with capitals.
var capitalized = map[string]string{"datestyle": "DateStyle", "intervalstyle": "IntervalStyle", "timezone": "TimeZone"}

// noteShow analyzes SHOW.
func (a *analyzer) noteShow(show *ast.VariableShowStmt) {
	if name := syntax.LowerASCII(show.Name); name != "all" {
		column := cmp.Or(capitalized[name], name)
		a.Session = &SettingForm{Columns: []string{column}, Shows: true, names: []string{name}}
	}
}

// noteSetConfig follows the analysis of a SELECT.
func (a *analyzer) noteSetConfig(query *ast.SelectStmt) {
	local := a.Effects == bind.LocalSettings
	if !local && a.Effects != bind.ChangesSettings || !hasOnlyTargetsAndFrom(query) {
		return
	}
	form := &SettingForm{params: a.Parameters}
	element := jsonElementOf(query.FromClause)
	var used []int32
	for _, node := range query.TargetList {
		column, args := callOf(node.GetResTarget(), "set_config")
		if len(args) != 3 || args[2].GetAConst().GetBoolval() == nil { // the effects tell its value
			return
		}
		form.Columns = append(form.Columns, column)
		if element != "" && len(query.TargetList) == 1 {
			form.pairs = a.isMember(args[0], element, 0) && a.isMember(args[1], element, 1)
			continue
		}
		name, nameIsText := a.textOperand(args[0], &used)
		value, valueIsText := a.textOperand(args[1], &used)
		if !nameIsText || !valueIsText {
			return
		}
		form.calls = append(form.calls, [2]bind.Operand{name, value})
	}
	usesEachParameter := len(used) == a.Parameters // a server cannot tell the type of another one
	onlyCalls := len(query.FromClause) == 0 && usesEachParameter
	switch {
	case local && (onlyCalls || form.pairs):
		a.Locals = form
	case onlyCalls:
		a.Session = form
	}
}

func hasOnlyTargetsAndFrom(q *ast.SelectStmt) bool {
	clauses := []int{
		len(q.DistinctClause), len(q.GroupClause), len(q.WindowClause), len(q.ValuesLists), len(q.SortClause),
		len(q.LockingClause),
	}
	conditions := []*ast.Node{q.WhereClause, q.HavingClause, q.LimitCount, q.LimitOffset}
	isSet := func(n *ast.Node) bool { return n != nil }
	nested := q.WithClause != nil || q.IntoClause != nil || q.Larg != nil
	return slices.Max(clauses) == 0 && !slices.ContainsFunc(conditions, isSet) && !nested
}

// callOf returns the name of a result column that is a plain call of a built-in function, and the arguments.
func callOf(target *ast.ResTarget, function string) (column string, args []*ast.Node) {
	column = function
	if target.Name != "" {
		column = target.Name
	}
	const longestName = 62 // the parser cuts a longer one, of which a server gives notice
	if len(column) > longestName || !isASCII(column) {
		return "", nil
	}
	args, _ = argumentsOf(target.Val, function)
	return column, args
}

// argumentsOf reports false unless node is a plain call of the built-in function.
func argumentsOf(node *ast.Node, function string) ([]*ast.Node, bool) {
	call := node.GetFuncCall()
	if call == nil {
		return nil, false
	}
	name := bind.QualifiedName(call.Funcname)
	builtIn := name.Schema == "" || (name.Schema == "pg_catalog" && len(call.Funcname) == 2)
	aggregates := call.AggStar || call.AggDistinct || call.AggFilter != nil || len(call.AggOrder) > 0 || call.Over != nil
	if name.Name != function || !builtIn || aggregates || call.FuncVariadic {
		return nil, false
	}
	return call.Args, true
}

// uncast returns the value within a cast to a built-in type, or nil if node is none.
func uncast(node *ast.Node, to string) *ast.Node {
	t := node.GetTypeCast().GetTypeName()
	name := bind.QualifiedName(t.GetNames())
	builtIn := name.Schema == "" || name.Schema == "pg_catalog"
	if name.Name != to || !builtIn || len(t.Typmods) > 0 || len(t.ArrayBounds) > 0 {
		return nil
	}
	return node.GetTypeCast().Arg
}

// textOperand takes a string or a parameter, with at most a cast to text. It adds a new parameter to used.
func (a *analyzer) textOperand(node *ast.Node, used *[]int32) (bind.Operand, bool) {
	if node.GetTypeCast() != nil {
		node = uncast(node, "text")
	}
	param := node.GetParamRef()
	if param == nil && node.GetAConst().GetSval() == nil {
		return bind.Operand{}, false
	}
	if param != nil && !slices.Contains(*used, param.Number) {
		*used = append(*used, param.Number)
	}
	return bind.OperandOf(a.text, node)
}

// jsonElementOf returns el for the clause FROM json_array_elements($1::json) el, and otherwise "".
func jsonElementOf(from []*ast.Node) string {
	if len(from) != 1 || len(from[0].GetRangeFunction().GetFunctions()) != 1 {
		return ""
	}
	source := from[0].GetRangeFunction()
	args, _ := argumentsOf(source.Functions[0].GetList().GetItems()[0], "json_array_elements")
	shapesColumns := source.Ordinality || len(source.Coldeflist) > 0 || len(source.Alias.GetColnames()) > 0
	if len(args) != 1 || args[0].GetTypeCast() == nil || shapesColumns {
		return ""
	}
	if uncast(args[0], "json").GetParamRef().GetNumber() != 1 {
		return ""
	}
	return source.Alias.GetAliasname()
}

// isMember reports whether node is element->>index. Other statements of the same shape may have other indexes, so Read
// checks the literals again.
func (a *analyzer) isMember(node *ast.Node, element string, index int) bool {
	e := node.GetAExpr()
	if e == nil || len(a.text.Literals) != 2 || a.text.Literals[index].Kind != syntax.IntegerLiteral {
		return false
	}
	isArrow := e.Kind == ast.A_Expr_Kind_AEXPR_OP && slices.Equal(syntax.Names(e.Name), []string{"->>"})
	ofElement := slices.Equal(syntax.Names(e.Lexpr.GetColumnRef().GetFields()), []string{element})
	if !isArrow || !ofElement || e.Rexpr.GetAConst() == nil {
		return false
	}
	at, negative, found := a.text.LiteralAt(e.Rexpr.GetAConst().Location)
	return found && at == index && !negative
}

// HasOneRow reports whether the result has one row, whatever the parameters are.
func (f *SettingForm) HasOneRow() bool { return !f.pairs }

const oidText, oidJSON, oidVarchar = 25, 114, 1043

// ParameterTypes returns the types that a server gives the parameters. It reports false if a declared one is unusual.
func (f *SettingForm) ParameterTypes(declared []uint32) ([]uint32, bool) {
	inferred := uint32(oidText)
	if f.pairs {
		inferred = oidJSON
	}
	if len(declared) > f.params {
		return nil, false
	}
	types := slices.Repeat([]uint32{inferred}, f.params)
	for i, oid := range declared {
		switch oid {
		case 0, inferred:
		case oidText, oidVarchar:
			types[i] = oid
		default:
			return nil, false
		}
	}
	return types, true
}

// Read returns the settings of one execution in their order, or nil if they are not certain. allUTF8 says that both the
// client and the database have that encoding; otherwise only ASCII is understood.
func (f *SettingForm) Read(text *syntax.Scanned, params *bind.Params, allUTF8 bool) []Setting {
	var settings []Setting
	_, usualTypes := f.ParameterTypes(params.Types)
	switch {
	case !usualTypes || len(params.Values) != f.params:
	case f.pairs:
		settings = readPairs(text, params.Values[0])
	case f.calls != nil:
		settings = f.readCalls(text, params, allUTF8)
	default:
		set := string(text.Text)
		plain := f.oneValue && !strings.Contains(set, `\`)
		for _, name := range f.names {
			settings = append(settings, Setting{Name: name, Value: string(text.Shape), Set: set, Plain: plain})
		}
	}
	understood := func(s string) bool {
		return !strings.Contains(s, "\x00") && (isASCII(s) || (allUTF8 && utf8.ValidString(s)))
	}
	for i := range settings {
		s := &settings[i]
		s.Name = syntax.LowerASCII(s.Name)
		resetsAll := s.Set != "" && s.Name == AnySetting
		if !resetsAll && !settingName.MatchString(s.Name) || !understood(cmp.Or(s.Set, s.Value)) {
			return nil
		}
	}
	return settings
}

// settingName matches the names that every version of the server reads alike.
var settingName = regexp.MustCompile(`^[a-z_][a-z0-9_]{0,61}(\.[a-z_][a-z0-9_]{0,61})*$`)

func (f *SettingForm) readCalls(text *syntax.Scanned, params *bind.Params, allUTF8 bool) []Setting {
	var reader bind.KeyReader
	reader.Reset(text, params, allUTF8)
	settings := make([]Setting, len(f.calls))
	for i := range f.calls {
		name, known := reader.StringAt(&f.calls[i][0])
		settings[i] = Setting{Name: string(name), Plain: true}
		value, given := reader.StringAt(&f.calls[i][1])
		if !known || !given {
			return nil
		}
		settings[i].Value = string(value)
	}
	return settings
}

// readPairs refuses escapes by number, since Go's decoder mends those that a server rejects.
func readPairs(text *syntax.Scanned, array []byte) []Setting {
	inOrder := string(text.LiteralText(0)) == "0" && string(text.LiteralText(1)) == "1"
	if !inOrder || !utf8.Valid(array) || strings.Contains(string(array), `\u`) {
		return nil
	}
	var pairs [][]*string
	if json.Unmarshal(array, &pairs) != nil {
		return nil
	}
	var settings []Setting
	for _, pair := range pairs {
		if len(pair) != 2 || slices.Contains(pair, nil) {
			return nil
		}
		settings = append(settings, Setting{Name: *pair[0], Value: *pair[1], Plain: true})
	}
	return settings
}

func isASCII(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool { return r >= utf8.RuneSelf })
}
