package finding

import (
	"fmt"
	"strings"
)

// A Finding is something that is wrong, and what an operator should do about it. The zero value means that all is well.
type Finding struct {
	Cause string // what is wrong
	Fix   string // the action that ends it; empty if none is known
}

// Newf returns a finding without a fix, whose cause is formatted as by fmt.Sprintf.
func Newf(format string, args ...any) Finding {
	return Finding{Cause: fmt.Sprintf(format, args...)}
}

// Fixf returns f with a fix that is formatted as by fmt.Sprintf.
func (f Finding) Fixf(format string, args ...any) Finding {
	f.Fix = fmt.Sprintf(format, args...)
	return f
}

// IsZero reports whether f reports nothing.
func (f Finding) IsZero() bool { return f == Finding{} }

// String returns "cause: fix", or the cause alone if there is no fix.
func (f Finding) String() string {
	if f.Fix == "" {
		return f.Cause
	}
	return f.Cause + ": " + f.Fix
}

// Parse is the reverse of String. It cuts text at the first colon outside backquotes and parentheses.
//
// It is only for texts that a released API or a stored format fixes as one string, such as origin.TableError.Reason and
// the WAL reader's report, which a sidecar of an earlier release may have written. Other code passes a Finding.
func Parse(text string) Finding {
	quoted := false
	depth := 0
	for i, c := range text {
		switch {
		case c == '`':
			quoted = !quoted
		case c == '(':
			depth++
		case c == ')':
			depth--
		case !quoted && depth == 0 && strings.HasPrefix(text[i:], ": "):
			return Finding{Cause: text[:i], Fix: text[i+2:]}
		}
	}
	return Finding{Cause: text}
}
