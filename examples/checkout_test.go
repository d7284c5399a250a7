package examples

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"ringside/internal/display"
	"ringside/internal/rig"
)

const hostPlatform = runtime.GOOS + "/" + runtime.GOARCH

// fakeGo is a go command that compiles nothing. For this machine it copies the program that the tests have built; for
// another platform it writes the platform's name.
const fakeGo = `#!/bin/sh
program=%s host=%s
case $1 in
build)
	while [ "$1" != -o ]; do shift; done
	mkdir -p "${2%%/*}"
	if [ -z "$GOOS" ] || [ "$GOOS/$GOARCH" = $host ]; then cp "$program" "$2"; else echo "$GOOS/$GOARCH" >"$2"; fi
	chmod +x "$2" ;;
version) exec go version -m "$program" ;;
*) exec go "$@" ;;
esac
`

// checkout is a copy of what the Makefile needs of the repository, without .git and with fakeGo as its go command.
type checkout struct {
	dir string
	env []string
}

func newCheckout(t *testing.T) checkout {
	t.Helper()
	dir := t.TempDir()
	for _, folder := range []string{
		"scripts", "packaging", "docs", "examples/systemd", "examples/prometheus", "examples/grafana",
	} {
		if err := os.CopyFS(filepath.Join(dir, folder), os.DirFS(filepath.Join("..", folder))); err != nil {
			t.Fatal(err)
		}
	}
	for _, file := range []string{
		"Makefile", "README.md", "CHANGELOG.md", "SECURITY.md", "LICENSE", "go.mod", "go.sum", ".gitignore",
		"CONTRIBUTING.md", "cmd/ringside/VERSION",
	} {
		rig.Must(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, file)), 0o755))
		write(t, filepath.Join(dir, file), read(t, "..", file), 0o644)
	}
	goCommand := filepath.Join(t.TempDir(), "go")
	program := display.ShellLine(rig.Program(t))
	write(t, goCommand, fmt.Sprintf(fakeGo, program, hostPlatform), 0o755)
	// The make that runs the tests must not hand down its variables, and no test may install outside its own folders.
	return checkout{dir, []string{
		"GO=" + goCommand, "PREFIX=" + t.TempDir(), "DESTDIR=", "MAKEFLAGS=", "MAKELEVEL=", "SUDO_USER=", "GOOS=", "GOARCH=",
		"SOURCE_DATE_EPOCH=", "GIT_CONFIG_GLOBAL=" + os.DevNull,
	}}
}

// make runs make, which must succeed, and returns what it printed.
func (c checkout) make(t *testing.T, args ...string) string {
	t.Helper()
	return run(t, c.dir, c.env, "make", args...)
}

// refuses runs make, which must fail and print the cure.
func (c checkout) refuses(t *testing.T, cure string, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "make", args...)
	cmd.Dir, cmd.Env = c.dir, append(os.Environ(), c.env...)
	if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), cure) {
		t.Errorf("%s: %v; want a failure that says %q:\n%s", cmd, err, cure, out)
	}
}

// git runs git, and returns what it printed without the last line break.
func (c checkout) git(t *testing.T, args ...string) string {
	t.Helper()
	author := []string{"-c", "user.name=test", "-c", "user.email=test@example.com"}
	return strings.TrimSpace(run(t, c.dir, c.env, "git", append(author, args...)...))
}
