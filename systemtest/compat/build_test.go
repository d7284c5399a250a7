package compat

import (
	"archive/zip"
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"ringside/internal/localcluster"
)

const moduleRoot = "../.."

// A build is a source tree and the program made from it.
type build struct {
	release        // zero for the present tree
	version string // what its sidecars show in /members
	source  string
	binary  string
}

var (
	buildRelease = releaseBuilders()
	buildPresent = sync.OnceValues(func() (*build, error) {
		b := &build{version: "present", source: moduleRoot}
		if err := localcluster.LookAtSources(moduleRoot); err != nil {
			return nil, err
		}
		return b, b.compile()
	})
)

// releaseBuilders returns, by commit, a function that compiles the release at its first call.
func releaseBuilders() map[string]func() (*build, error) {
	builders := map[string]func() (*build, error){}
	for _, r := range releases {
		builders[r.commit] = sync.OnceValues(func() (*build, error) {
			// With -trimpath it would share nothing with the other tests' builds, not even the standard library.
			b := &build{release: r, version: r.name(), source: filepath.Join(scratch, r.name())}
			if err := extract(moduleRoot, r.commit, b.source); err != nil {
				return nil, err
			}
			return b, b.compile()
		})
	}
	return builders
}

// builds returns the builds of a release and of the present tree. The first test that asks compiles them.
func builds(t *testing.T, r release) (released, present *build) {
	t.Helper()
	released, err := buildRelease[r.commit]()
	if err != nil {
		t.Fatal(err)
	}
	if present, err = buildPresent(); err != nil {
		t.Fatal(err)
	}
	return released, present
}

// extract writes the files of a commit into dir.
func extract(repository, commit, dir string) error {
	archive, err := output(repository, "git", "archive", "--format=zip", "-0", commit)
	if err != nil {
		return fmt.Errorf("the release is built from commit %s, which must be in this clone: "+
			"run `git fetch --unshallow`, or test in a full clone: %w", commit, err)
	}
	files, err := zip.NewReader(bytes.NewReader(archive), int64(len(archive)))
	if err != nil {
		return err
	}
	return os.CopyFS(dir, files)
}

func (b *build) compile() error {
	b.binary = filepath.Join(scratch, "ringside-"+b.version)
	linker := "-ldflags=-w -X main.released=" + b.version + " -X main.revision=" + b.version
	_, err := b.goCommand("build", linker, "-o", b.binary, "./cmd/ringside")
	return err
}

func (b *build) goCommand(verb string, args ...string) ([]byte, error) {
	return output(b.source, "go", append([]string{verb, "-pgo=off", "-buildvcs=false"}, args...)...)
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

// output runs a tool in dir. The error has what the tool printed on standard error.
func output(dir, tool string, args ...string) ([]byte, error) {
	var stderr bytes.Buffer
	cmd := exec.Command(tool, args...)
	cmd.Dir, cmd.Stderr = dir, &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w\n%s", tool, strings.Join(args, " "), err, &stderr)
	}
	return out, nil
}

func TestAMissingCommitFailsWithTheCure(t *testing.T) {
	err := extract(moduleRoot, strings.Repeat("1", len(releases[0].commit)), t.TempDir())
	if err == nil || !strings.Contains(err.Error(), "git fetch --unshallow") {
		t.Errorf("got %v", err)
	}
}
