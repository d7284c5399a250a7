package compat

import (
	"encoding/json"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// addPaths adds the path of each field of a JSON document, such as prefix + ".caches[].name". A list that has elements
// adds prefix + ".caches[]" too.
func addPaths(t *testing.T, paths set, prefix, document string) {
	t.Helper()
	switch document = strings.TrimSpace(document); {
	case strings.HasPrefix(document, "{"):
		for name, value := range rig.Decode[map[string]json.RawMessage](t, document) {
			paths[prefix+"."+name] = true
			addPaths(t, paths, prefix+"."+name, string(value))
		}
	case strings.HasPrefix(document, "["):
		for _, element := range rig.Decode[[]json.RawMessage](t, document) {
			paths[prefix+"[]"] = true
			addPaths(t, paths, prefix+"[]", string(element))
		}
	}
}

// inEmptyList reports whether a path leads into a list that paths knows, but never with an element.
func inEmptyList(path string, paths set) bool {
	for i := range len(path) {
		if strings.HasPrefix(path[i:], "[]") && paths[path[:i]] && !paths[path[:i+2]] {
			return true
		}
	}
	return false
}
