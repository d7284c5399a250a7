package bind

import (
	"strings"

	"ringside/internal/sql/syntax"
)

// ParseSearchPath returns the schemas that a value of search_path names, with user in the place of $user.
func ParseSearchPath(setting, user string) []string {
	var path []string
	for rest := setting; rest != ""; {
		var name string
		name, rest = cutIdentifier(strings.TrimLeft(rest, ", \t\n\r\f"))
		if name == "$user" {
			name = user
		}
		if name != "" {
			path = append(path, name)
		}
	}
	return path
}

// cutIdentifier takes the first identifier of a list, unquoted or folded to lower case as the server does.
func cutIdentifier(list string) (name, rest string) {
	if !strings.HasPrefix(list, `"`) {
		end := strings.IndexAny(list, ", \t\n\r\f")
		if end < 0 {
			end = len(list)
		}
		return syntax.LowerASCII(list[:end]), list[end:]
	}
	for rest = list; strings.HasPrefix(rest, `"`); {
		var part string
		if len(rest) < len(list) {
			name += `"`
		}
		part, rest, _ = strings.Cut(rest[1:], `"`)
		name += part
	}
	return name, rest
}

// Session is what routing needs of a client's settings.
type Session struct {
	SearchPath []string // with $user resolved
	UTF8       bool     // the client_encoding is UTF8
}
