package compat

import (
	"archive/zip"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// A build is a source tree and the program made from it.
type build struct {
	release        // zero for the present tree
	version string // "present", or what a release's sidecars show in /members
	source  string
	binary  string
	types   packages
}

var (
	buildRelease = releaseBuilders()
	buildPresent = rig.Shared(func(t testing.TB) *build {
		b := &build{version: "present", source: rig.Root(t), binary: rig.Program(t)}
		b.types = b.load(t)
		return b
	})
)

// releaseBuilders returns, by commit, a function that compiles the release at its first call. The directory differs
// from run to run, so the build cache helps only with -trimpath in GOFLAGS, which the Makefile sets.
func releaseBuilders() map[string]func(testing.TB) *build {
	builders := map[string]func(testing.TB) *build{}
	for _, r := range releases {
		builders[r.commit] = rig.Shared(func(t testing.TB) *build {
			b := &build{release: r, version: r.name(), source: t.TempDir()}
			rig.Must(t, extract(t, r.commit, b.source))
			b.compile(t)
			b.types = b.load(t)
			return b
		})
	}
	return builders
}

// builds returns the builds of a release and of the present tree. The first test that asks compiles them.
func builds(t *testing.T, r release) (released, present *build) {
	t.Helper()
	return buildRelease[r.commit](t), buildPresent(t)
}

// extract writes the files of a commit into dir.
func extract(t testing.TB, commit, dir string) error {
	archive := rig.Command{Dir: rig.Root(t)}.Run(t, "git", "archive", "--format=zip", "-0", commit)
	if err := archive.Err(); err != nil {
		return fmt.Errorf("the release is built from commit %s, which must be in this clone: "+
			"run `git fetch --unshallow`, or test in a full clone: %w", commit, err)
	}
	files, err := zip.NewReader(strings.NewReader(archive.Stdout), int64(len(archive.Stdout)))
	if err != nil {
		return err
	}
	return os.CopyFS(dir, files)
}

// compile builds the program with a version and a revision, as a release has them.
func (b *build) compile(t testing.TB) {
	t.Helper()
	linker := "-ldflags=-w -X main.released=" + b.version + " -X main.revision=" + b.version
	b.binary = rig.Build(t, "ringside-"+b.version, filepath.Join(b.source, "cmd/ringside"), "-pgo=off", linker)
}

// run runs the program to its end, with env added to its environment.
func (b *build) run(t *testing.T, env []string, args ...string) rig.Result {
	return rig.Command{Env: env}.Run(t, append([]string{b.binary}, args...)...)
}

// goCommand returns the output of the go command in the source tree. It may have to compile all of that.
func (b *build) goCommand(t testing.TB, verb string, args ...string) string {
	t.Helper()
	args = append([]string{"go", verb, "-pgo=off", "-buildvcs=false"}, args...)
	return rig.Command{Dir: b.source, Timeout: 10 * rig.Limit}.Run(t, args...).Succeeds().Stdout
}

// read returns a file of the source tree.
func (b *build) read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(b.source, path))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestAMissingCommitFailsWithTheCure(t *testing.T) {
	err := extract(t, strings.Repeat("1", len(releases[0].commit)), t.TempDir())
	if err == nil || !strings.Contains(err.Error(), "git fetch --unshallow") {
		t.Errorf("got %v", err)
	}
}
