package realpg

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
)

// places are where packages put the server's programs when they are not in PATH.
func places() []string {
	return []string{
		"/usr/lib/postgresql/*/bin",            // Debian, Ubuntu
		"/usr/pgsql-*/bin",                     // the project's packages for Red Hat
		"/opt/homebrew/opt/postgresql@*/bin",   // Homebrew on Apple silicon
		"/usr/local/opt/postgresql@*/bin",      // Homebrew on Intel
		"/usr/libexec/postgresql*",             // Alpine
		"/Library/PostgreSQL/*/bin",            // installer for macOS
		"/Applications/Postgres.app/*/*/*/bin", // Postgres.app
	}
}

// BinVar is the environment variable that names the directory of the server's programs, and so chooses the version.
const BinVar = "RINGSIDE_POSTGRES_BIN"

// ErrNotInstalled means that the server's programs are neither in PATH nor where packages put them.
var ErrNotInstalled = errors.New("the PostgreSQL server (initdb, postgres) is not installed")

// Installed says why Start would find no programs, or no user to run them as.
func Installed(ctx context.Context) error {
	// The programs come first, since their package also creates the user.
	a, noUser := serverAccount()
	if _, err := binaries(ctx, a); err != nil {
		return err
	}
	return noUser
}

// binaries finds the directory that holds initdb and postgres: the one that BinVar names, else the one in PATH, else
// that of the newest version installed.
func binaries(ctx context.Context, a account) (dir string, err error) {
	if named := os.Getenv(BinVar); named != "" {
		if err := checkNamed(ctx, named, a); err != nil {
			return "", fmt.Errorf("%s=%s: %w", BinVar, named, err)
		}
		return named, nil
	}
	if initdb, err := exec.LookPath("initdb"); err == nil {
		if dir := filepath.Dir(initdb); complete(dir) {
			return dir, nil
		}
	}
	var found []string
	for _, pattern := range places() {
		matches, err := filepath.Glob(pattern)
		if err != nil {
			return "", err
		}
		found = append(found, slices.DeleteFunc(matches, func(d string) bool { return !complete(d) })...)
	}
	if len(found) == 0 {
		return "", fmt.Errorf("%w: run scripts/setup", ErrNotInstalled)
	}
	return slices.MaxFunc(found, func(a, b string) int { return version(a) - version(b) }), nil
}

// checkNamed says why the account cannot use the programs in dir. A wrong name must not fall back to another
// installation: a run would pass on a version that it never met.
func checkNamed(ctx context.Context, dir string, a account) error {
	if !filepath.IsAbs(dir) {
		return errors.New("the path must be absolute, since the tests of each package run in a directory of their own")
	}
	if !complete(dir) {
		return errors.New("no programs initdb and postgres are there: name the directory bin of an installation")
	}
	if err := a.run(ctx, filepath.Join(dir, "postgres"), "/", "--version"); err != nil {
		return fmt.Errorf("the server's user (postgres, if we are root) must be able to run these programs: %w", err)
	}
	return nil
}

func complete(dir string) bool {
	for _, program := range []string{"initdb", "postgres"} {
		if st, err := os.Stat(filepath.Join(dir, program)); err != nil || st.Mode()&0o111 == 0 {
			return false
		}
	}
	return true
}

// version is the last number in a path, which is the major version in all the places above; 0 without one.
func version(dir string) int {
	numbers := regexp.MustCompile(`\d+`).FindAllString(dir, -1)
	if len(numbers) == 0 {
		return 0
	}
	n, err := strconv.Atoi(numbers[len(numbers)-1])
	if err != nil {
		return 0
	}
	return n
}
