package plan

import (
	"cmp"
	"strings"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/syntax"
)

// Access says whether a transaction may write.
type Access uint8

// The access modes.
const (
	DefaultAccess Access = iota // none is named
	ReadWrite
	ReadOnly
)

// AccessOf returns the mode for a valid value of transaction_read_only, in lower case.
func AccessOf(value string) Access {
	if value == "on" || value == "1" || strings.HasPrefix(value, "t") || strings.HasPrefix(value, "y") {
		return ReadOnly
	}
	return ReadWrite
}

// Modes are what is said of a transaction by BEGIN, SET TRANSACTION or the defaults.
type Modes struct {
	Isolation       Isolation
	Access          Access
	ImportsSnapshot bool
}

// With returns the modes after a later statement.
func (m Modes) With(later Modes) Modes {
	return Modes{
		Isolation: cmp.Or(later.Isolation, m.Isolation), Access: cmp.Or(later.Access, m.Access),
		ImportsSnapshot: later.ImportsSnapshot || m.ImportsSnapshot,
	}
}

// set takes the value of a setting, and reports whether that is one of the modes.
func (m *Modes) set(name string, value *ast.Node) bool {
	text := syntax.LowerASCII(value.GetAConst().GetSval().GetSval())
	if value.GetAConst().GetIval().GetIval() != 0 {
		text = "on"
	}
	switch name {
	case "transaction_isolation":
		m.Isolation = IsolationOf(text)
	case "transaction_read_only":
		m.Access = AccessOf(text)
	default:
		return false
	}
	return true
}

// modesOf reads the options of BEGIN or SET TRANSACTION. Of several the last one counts.
func modesOf(options []*ast.Node) (m Modes) {
	for _, option := range options {
		m.set(option.GetDefElem().GetDefname(), option.GetDefElem().GetArg())
	}
	return m
}
