package compat

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
)

// addPaths adds the path of each field of a JSON document, such as prefix + ".caches[].name". A list that has elements
// adds prefix + ".caches[]" too.
func addPaths(t *testing.T, paths set, prefix string, document []byte) {
	t.Helper()
	switch document = bytes.TrimSpace(document); {
	case bytes.HasPrefix(document, []byte("{")):
		for name, value := range decode[map[string]json.RawMessage](t, document) {
			paths[prefix+"."+name] = true
			addPaths(t, paths, prefix+"."+name, value)
		}
	case bytes.HasPrefix(document, []byte("[")):
		for _, element := range decode[[]json.RawMessage](t, document) {
			paths[prefix+"[]"] = true
			addPaths(t, paths, prefix+"[]", element)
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
