package compat

import (
	"encoding/hex"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// topologyKeys are the fields of the type into which the release decodes a topology. It refuses any other field.
func topologyKeys(t *testing.T, release *build) []taggedKey {
	t.Helper()
	return taggedKeys(release.typeOf(t, "ringside/sidecar/topology", "Content"), "json", taggedKey{})
}

// A formatCheck holds the fields that a topology may have while a release must read it.
type formatCheck struct{ known set }

func newFormatCheck(t *testing.T, release *build) formatCheck {
	t.Helper()
	known := set{}
	for _, key := range topologyKeys(t, release) {
		known[key.path] = true
	}
	if release.format >= 3 { // its encoder adds this to the fields of the type
		known[".needs_a_build_that_knows_format_3"] = true
	}
	if release.format >= 4 {
		known[".needs_a_build_that_knows_format_4"] = true
	}
	return formatCheck{known}
}

// check fails if a sidecar's topology has a field that the release does not know.
func (f formatCheck) check(t *testing.T, sidecars ...*rig.Sidecar) {
	t.Helper()
	for _, s := range sidecars {
		fields := set{}
		addPaths(t, fields, "", s.Page("/topology"))
		for _, path := range fields.without(f.known) {
			if !strings.HasSuffix(path, "[]") {
				t.Fatalf("the topology of %s has the field %s, which the release does not know", s.Name, path)
			}
		}
	}
}

// recordTopologies keeps every topology that is committed from now on. The catalog itself has only the latest, and a
// sidecar that rejects one may recover with the next.
func (c *cluster) recordTopologies(t *testing.T) {
	t.Helper()
	_, err := tryQuery(t.Context(), c.Catalog(),
		`create schema history`,
		`create table history.topologies (epoch bigint primary key, topology bytea)`,
		`create function history.record() returns trigger language plpgsql as
			'begin insert into history.topologies values (new.epoch, new.topology); return null; end'`,
		`create trigger record after update of topology on ringside.catalog
			for each row execute function history.record()`)
	if err != nil {
		t.Fatal(err)
	}
}

// wantTopologiesAccepted gives each recorded topology to the release's own decoder.
func (c *cluster) wantTopologiesAccepted(t *testing.T, release *build) {
	t.Helper()
	decoder, err := filepath.Abs("testdata/decode.go")
	if err != nil {
		t.Fatal(err)
	}
	recorded := query(t, c.Catalog(), `select epoch || ' ' || encode(topology, 'hex') from history.topologies`)
	if len(recorded) == 0 {
		t.Fatal("no topology was recorded")
	}
	dir, args := t.TempDir(), []string{decoder}
	for _, row := range recorded {
		epoch, digits, _ := strings.Cut(row, " ")
		file := filepath.Join(dir, "epoch-"+epoch)
		encoded, err := hex.DecodeString(digits)
		if err := errors.Join(err, os.WriteFile(file, encoded, 0o600)); err != nil {
			t.Fatal(err)
		}
		args = append(args, file)
	}
	release.goCommand(t, "run", args...)
	t.Logf("the release accepts all %d topologies", len(recorded))
}
