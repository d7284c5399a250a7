package bind

import (
	"regexp"
	"slices"

	"ringside/internal/sql/syntax"
)

// customSetting finds the name of an application's own setting where code sets it.
var customSetting = regexp.MustCompile(`(?:set_config\s*\(\s*'+|\bset\s+(?:local\s+|session\s+)?"?)(\w+\.[\w.]+)`)

// AppendCustomSettings adds the custom settings that code sets by name to a list without repetitions.
func AppendCustomSettings(names []string, code string) []string {
	for _, m := range customSetting.FindAllStringSubmatch(syntax.LowerASCII(code), -1) {
		if !slices.Contains(names, m[1]) && ReservedSetting(m[1]) == nil {
			names = append(names, m[1])
		}
	}
	return names
}

// Settings returns the custom settings that functions set by name. No catalog lists such settings, so a session must be
// asked for each. The slice is shared: read only.
func (s *Schema) Settings() []string { return s.settings }
