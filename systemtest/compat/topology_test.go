package compat

import (
	"strings"
	"testing"

	"ringside/internal/localcluster"
)

// topologyKeys are the fields of the type into which the release decodes a topology. It refuses any other field.
func topologyKeys(t *testing.T) []taggedKey {
	t.Helper()
	release, _ := builds(t)
	return taggedKeys(release.typeOf(t, "ringside/sidecar/topology", "Content"), "json", taggedKey{})
}

// A formatCheck holds the fields that a topology of format 1 may have.
type formatCheck struct{ known set }

func newFormatCheck(t *testing.T) formatCheck {
	t.Helper()
	known := set{}
	for _, key := range topologyKeys(t) {
		known[key.path] = true
	}
	return formatCheck{known}
}

// check fails if a sidecar's topology has a field that the release does not know.
func (f formatCheck) check(t *testing.T, sidecars ...*localcluster.Sidecar) {
	t.Helper()
	for _, s := range sidecars {
		fields := set{}
		addPaths(t, fields, "", get(t, s, "/topology"))
		for _, path := range fields.without(f.known) {
			if !strings.HasSuffix(path, "[]") {
				t.Fatalf("the topology of %s has the field %s, which the release does not know", s.Name, path)
			}
		}
	}
}
