package bind

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"ringside/internal/each"
	"ringside/internal/sql/syntax"
)

// This file reads from code which settings it changes. No catalog lists a session's custom settings, such as
// app.tenant, so the sidecar can ask a session only for those whose names it has found.

// SessionChanges is what code may do to its session beyond the end of its transaction. It is immutable.
type SessionChanges struct {
	State State
	// Names are the settings that it changes, in lower case. "*" stands for those that a session can list, or is known
	// to have.
	Names []string
	// Computed says that it computes the name of a setting.
	Computed bool
	// RunsGivenSQL says that it executes a text that is not in its own source.
	RunsGivenSQL bool
	hasSQL       bool   // it has a statement in a string, which may be that text
	setsMode     string // one of ringside's settings that turn triggers off; With drops it
}

const listedSettings = "*"

// modeSettings are ringside's settings that turn triggers off.
var modeSettings = []string{"ringside.endpoint", "ringside.loading", "ringside.load_open"}

// RunsUnseenSQL reports whether the code executes a text that neither its source nor its caller shows.
func (c SessionChanges) RunsUnseenSQL() bool { return c.RunsGivenSQL && !c.hasSQL }

// Unnamed reports whether the code may change a custom setting that is not among Names.
func (c SessionChanges) Unnamed() bool { return c.Computed || c.RunsUnseenSQL() }

// Settings reports whether the code may change a setting.
func (c SessionChanges) Settings() bool { return len(c.Names) > 0 || c.Unnamed() }

// Any reports whether the code may change a setting or other state.
func (c SessionChanges) Any() bool { return c.Settings() || c.State != 0 }

// With returns the union.
func (c SessionChanges) With(d SessionChanges) SessionChanges {
	for _, name := range d.Names {
		c.add(name)
	}
	c.State |= d.State
	c.Computed = c.Computed || d.Computed
	c.RunsGivenSQL = c.RunsGivenSQL || d.RunsGivenSQL
	c.hasSQL = c.hasSQL || d.hasSQL
	return c
}

// add takes a setting, or "" for one whose name is computed.
func (c *SessionChanges) add(name string) {
	if name == "" {
		c.Computed = true
	} else if slices.Contains(modeSettings, name) {
		c.setsMode = name
	} else if !slices.Contains(c.Names, name) && ReservedSetting(name) == nil {
		c.Names = append(slices.Clip(c.Names), name)
	}
}

// AppendCustomSettings adds the custom settings that code sets by name, for the session or the transaction, to a list
// without repetitions.
func AppendCustomSettings(names []string, code string) []string {
	r := readSettings(code, nil, false)
	custom := each.Filter(r.lasting.With(r.local).Names, func(name string) bool { return strings.Contains(name, ".") })
	return each.AppendNew(names, custom...)
}

// RefuseMode returns the refusal of code that names a setting by which ringside turns its triggers off, in order to set
// it. It returns nil for any other code.
func RefuseMode(code string) *syntax.Error {
	r := readSettings(code, nil, false)
	return ReservedSetting(cmp.Or(r.lasting.setsMode, r.local.setsMode))
}

// Settings returns the custom settings that functions set by name. The slice is shared: read only.
func (s *Schema) Settings() []string { return s.settings }

// settingReader goes by tokens, since dynamic SQL comes in pieces that do not parse.
type settingReader struct {
	lasting, local SessionChanges
	listsSettings  bool // the code names pg_settings
	buildsUpdate   bool // a string has UPDATE, so that another which begins with SET may be its clause
}

var (
	commandStart = regexp.MustCompile(`^(\s|\(|--.*|/\*(?s:.*?)\*/)*(select|insert|update|delete|merge|with|values|` +
		`table|call|do|create|alter|drop|truncate|grant|revoke|comment|refresh|analyze|reindex|cluster|lock|copy|` +
		`explain|notify|listen|unlisten|set|reset|show|prepare|execute|deallocate|declare|fetch|close|discard)\b`)
	catalogDefinition = regexp.MustCompile(`\b(pg_get_\w+def|indexdef)\b`)
)

// readSettings reads a function's source, or a statement. parameters are the function's. Strings count as code if the
// code has EXECUTE, or if runsStrings is set.
func readSettings(code string, parameters []string, runsStrings bool) settingReader {
	code = syntax.LowerASCII(code)
	r, all := settingReader{listsSettings: strings.Contains(code, "pg_settings")}, tokensOf(code)
	var executes, executesParameter bool
	hasSQL := catalogDefinition.MatchString(code)
	for i, t := range all {
		if text, ok := stringOf(t); ok {
			hasSQL = hasSQL || commandStart.MatchString(text)
			r.buildsUpdate = r.buildsUpdate || strings.Contains(text, "update")
		} else if t.Is("execute") && !all.is(i+1, "function", "procedure", "on") {
			next := all.at(i + 1)
			executes = true
			namesParameter := next.Name() != "" && slices.Contains(parameters, next.Name())
			executesParameter = executesParameter || namesParameter || next.Kind == syntax.ParameterToken
		}
	}
	const maxQuoting = 3
	switch {
	case executes, runsStrings && strings.Contains(code, "execute"):
		r.read(all, maxQuoting)
	case runsStrings: // the strings within those are data
		r.read(all, 1)
	default:
		r.read(all, 0)
	}
	r.lasting.RunsGivenSQL = executesParameter || (executes && !hasSQL)
	r.lasting.hasSQL = hasSQL && !executes
	return r
}

// read goes into strings up to the given depth.
func (r *settingReader) read(all tokens, depth int) {
	for i, t := range all {
		begins := i == 0 || all.is(i-1, ";", "begin", "then", "else", "loop")
		r.lasting.State |= all.stateAt(i, begins)
		switch text, isString := stringOf(t); {
		case isString && depth > 0 && strings.ContainsAny(text, " \t\n("): // a single word is data
			r.read(tokensOf(text), depth-1)
		case t.Name() == "set_config" && all.is(i+1, "("):
			r.call(all[i+2:].arguments())
		case begins && all.is(i, "set", "reset"):
			r.statement(t.Is("reset"), all[i+1:])
		case t.Name() == "pg_settings" && (all.is(i-1, "update") || all.is(i-3, "update")):
			r.lasting.add(listedSettings)
		}
	}
}

// call takes the arguments of set_config.
func (r *settingReader) call(arguments []tokens) {
	to, first := &r.lasting, arguments[0]
	if len(arguments) == 3 && arguments[2].isTrue() {
		to = &r.local
	}
	switch name, constant := first.constant(); {
	case constant && !strings.Contains(name, "%"):
		to.add(name)
	case r.listsSettings && len(first) <= 3 && first.is(len(first)-1, "name"):
		to.add(listedSettings)
	default:
		to.add("")
	}
}

// statement takes what follows SET or RESET.
func (r *settingReader) statement(resets bool, rest tokens) {
	to := &r.lasting
	if rest.is(0, "local", "session") && !rest.is(1, ".") {
		if rest.is(0, "local") {
			to = &r.local
		}
		rest = rest[1:]
	}
	name, end := rest.at(0).Name(), 1
	for ; rest.is(end, "."); end += 2 {
		name += "." + rest.at(end+1).Name()
	}
	custom := strings.Contains(name, ".")
	// A string may stop within the name, or have a placeholder of format there.
	cut := end >= len(rest) || rest.is(end, "%") || strings.HasSuffix(name, ".")
	placeholder := rest.is(0, "%") && rest.at(1).Start == rest[0].End && len(rest) > 1
	nameless := len(rest) == 0 || placeholder
	switch {
	case name == "constraints" || name == "transaction":
	case resets || slices.Contains([]string{"role", "authorization", "characteristics", "time", "schema", "names"}, name):
		to.add(listedSettings)
	case custom && cut, nameless && !r.buildsUpdate:
		to.add("")
	case custom, name != "" && rest.is(end, "=", "to", "from"):
		to.add(name)
	}
}

type tokens []syntax.Token

func tokensOf(code string) (all tokens) {
	lexer := syntax.NewLexer([]byte(code), false)
	for t := lexer.Next(); t.Kind != syntax.EndToken; t = lexer.Next() {
		all = append(all, t)
	}
	return all
}

// stringOf returns the value of a string. Languages other than SQL also write theirs in double quotes.
func stringOf(t syntax.Token) (string, bool) {
	if t.Kind == syntax.QuotedToken {
		return t.Name(), strings.Contains(t.Name(), " ")
	}
	value, ok := t.StringValue()
	return string(value), ok
}

func (all tokens) at(i int) syntax.Token {
	if i < 0 || i >= len(all) {
		return syntax.Token{}
	}
	return all[i]
}

func (all tokens) is(i int, words ...string) bool { return slices.ContainsFunc(words, all.at(i).Is) }

// arguments splits what follows the opening bracket of a call. It returns at least one, which may be empty.
func (all tokens) arguments() (list []tokens) {
	start, depth := 0, 0
	for i := range all {
		switch {
		case all.is(i, "(", "["):
			depth++
		case all.is(i, ")") && depth == 0:
			return append(list, all[start:i])
		case all.is(i, ")", "]"):
			depth--
		case all.is(i, ",") && depth == 0:
			list, start = append(list, all[start:i]), i+1
		}
	}
	return append(list, all[start:])
}

// constant returns the value of an expression that is one string, with at most a cast.
func (all tokens) constant() (string, bool) {
	value, ok := all.at(0).StringValue()
	cast := len(all) == 4 && all.is(1, ":")
	return string(value), ok && (len(all) == 1 || cast)
}

func (all tokens) isTrue() bool {
	if value, ok := all.constant(); ok {
		return slices.Contains([]string{"t", "true", "on", "y", "yes", "1"}, value)
	}
	return len(all) == 1 && all.is(0, "true")
}
