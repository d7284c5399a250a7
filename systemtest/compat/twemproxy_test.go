package compat

import (
	"bytes"
	"compress/gzip"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"ringside/internal/rig"
)

// Guards that no release accepts a topology with twemproxy's placement: it would look for the keys on the ring.
func TestReleasesRefuseTwemproxysPlacement(t *testing.T) {
	forEachRelease(t, rig.Size(newest, older), func(t *testing.T, release, _ *build) {
		c := rig.Start(t, rig.Plan{
			Caches: []rig.Cache{{Addr: rig.Redis(t).Addr()}, {Addr: rig.Redis(t).Addr()}},
			Config: "twemproxy: { servers: [{ cache: c1, name: one }, { cache: c2, name: two }] }",
		}, 1)
		var encoded bytes.Buffer
		compressor := gzip.NewWriter(&encoded)
		_, err := compressor.Write([]byte(c.First().Page("/topology")))
		file := filepath.Join(t.TempDir(), "topology")
		rig.Must(t, errors.Join(err, compressor.Close(), os.WriteFile(file, encoded.Bytes(), 0o600)))
		decoder, err := filepath.Abs("testdata/decode.go")
		rig.Must(t, err)

		run := rig.Command{Dir: release.source, Timeout: 10 * rig.Limit}
		run.Run(t, "go", "run", "-pgo=off", "-buildvcs=false", decoder, file).Fails("unknown field")
	})
}
