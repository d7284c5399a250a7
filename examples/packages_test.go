package examples

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"ringside/internal/rig"
)

// TestMakeInstall: make install puts four files below DESTDIR and PREFIX, and make uninstall takes them out.
func TestMakeInstall(t *testing.T) {
	rig.Soak(t)
	c, root := newCheckout(t), filepath.Join(t.TempDir(), "with space")
	where := []string{"DESTDIR=" + root, "PREFIX=/opt/x"}
	install := append([]string{"install"}, where...)
	withoutGo := append(slices.Clone(install), "GO=no-go-here")

	c.refuses(t, "must be an absolute path", "install", "PREFIX=relative")
	c.refuses(t, "run `make build` first, without sudo", withoutGo...)
	c.make(t, install...)
	want := []string{
		"opt/x/bin/ringside", "opt/x/share/bash-completion/completions/ringside",
		"opt/x/share/fish/vendor_completions.d/ringside.fish", "opt/x/share/zsh/site-functions/_ringside",
	}
	if got := filesBelow(t, root); !slices.Equal(got, want) {
		t.Fatalf("installed: %q", got)
	}
	checkProgram(t, root, want[0], want[1], want[3], want[2])

	// As under sudo: without go, the last build is installed, unless a source is newer.
	c.make(t, withoutGo...)
	source, later := filepath.Join(c.dir, "new.go"), time.Now().Add(time.Hour)
	write(t, source, "", 0o644)
	if err := os.Chtimes(source, later, later); err != nil {
		t.Fatal(err)
	}
	c.refuses(t, "older than its sources", withoutGo...)

	c.make(t, append([]string{"uninstall"}, where...)...)
	if got := filesBelow(t, root); len(got) > 0 {
		t.Errorf("left: %q", got)
	}
}

// TestInstallWithoutTheRight: a user who may not write to PREFIX learns both cures, before anything is built.
func TestInstallWithoutTheRight(t *testing.T) {
	// The script is an argument, since another user may not be able to read the repository.
	cmd := exec.CommandContext(t.Context(), "/bin/sh", "-c", read(t, "../scripts/install"), "/install")
	cmd.Dir, cmd.Env = "/", []string{"PATH=/usr/bin:/bin", "PREFIX=/not-writable", "DESTDIR=", "GO=no-go-here"}
	if os.Geteuid() == 0 {
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
	}
	const want = "install: you may not write to /: run `make build && sudo make install PREFIX=/not-writable`, " +
		"or `make install PREFIX=$HOME/.local`\n"
	if out, err := cmd.CombinedOutput(); err == nil || string(out) != want {
		t.Errorf("%v: %s", err, out)
	}
}

// TestMakeDist: each platform gets its own program, in packages that are complete and can be reproduced.
func TestMakeDist(t *testing.T) {
	rig.Soak(t)
	c := newCheckout(t)
	c.env = append(c.env, "SOURCE_DATE_EPOCH=1700000000")
	dist := filepath.Join(c.dir, "dist")
	c.refuses(t, "allowed are linux/amd64, ", "dist", "PLATFORMS=windows/amd64")
	c.refuses(t, "nothing to make", "dist", "PLATFORMS=darwin/arm64", "FORMATS=deb")

	c.make(t, "dist", "VERSION=v1.2.0")
	var packages []string
	for _, platform := range []string{"linux/amd64", "linux/arm64", "darwin/amd64", "darwin/arm64"} {
		system, arch, _ := strings.Cut(platform, "/")
		name := "ringside_1.2.0_" + system + "_" + arch
		packages = append(packages, name+".tar.gz")
		checkArchive(t, dist, name, platform)
		if system == "linux" {
			packages = append(packages, "ringside_1.2.0_"+arch+".deb")
			checkDeb(t, filepath.Join(dist, packages[len(packages)-1]), arch)
		}
	}
	slices.Sort(packages)
	if got := filesBelow(t, dist); !slices.Equal(got, append([]string{"SHA256SUMS"}, packages...)) {
		t.Errorf("dist/ has %q", got)
	}
	var sums string
	for _, name := range packages {
		sums += fmt.Sprintf("%x  %s\n", sha256.Sum256([]byte(read(t, dist, name))), name)
	}
	if got := read(t, dist, "SHA256SUMS"); got != sums {
		t.Errorf("SHA256SUMS:\n%swant\n%s", got, sums)
	}

	c.make(t, "dist", "VERSION=v1.2.0", "PLATFORMS="+otherLinux())
	again := read(t, dist, "SHA256SUMS")
	if got := filesBelow(t, dist); len(got) != 3 || strings.Count(again, "\n") != 2 {
		t.Errorf("one platform: %q\n%s", got, again)
	}
	gnuTar := strings.Contains(run(t, ".", nil, "tar", "--version"), "GNU") // bsdtar cannot set the times
	for line := range strings.Lines(again) {
		if !strings.Contains(sums, line) && (gnuTar || strings.Contains(line, ".deb")) {
			t.Errorf("a second run made another file: %s", line)
		}
	}
}

// otherLinux is a platform whose packages take no time, because fakeGo writes only its name.
func otherLinux() string {
	if hostPlatform == "linux/arm64" {
		return "linux/amd64"
	}
	return "linux/arm64"
}

func checkArchive(t *testing.T, dist, name, platform string) {
	t.Helper()
	unpacked := t.TempDir()
	run(t, unpacked, nil, "tar", "-xzf", filepath.Join(dist, name+".tar.gz"))
	root := filepath.Join(unpacked, name)
	checkDocuments(t, root)
	if platform == hostPlatform {
		checkProgram(t, root, "ringside", "completions/ringside.bash", "completions/_ringside", "completions/ringside.fish")
	} else if got := read(t, root, "ringside"); got != platform+"\n" {
		t.Errorf("%s has the program %.20q", name, got)
	}
}

func checkDeb(t *testing.T, file, arch string) {
	t.Helper()
	root := t.TempDir()
	run(t, ".", nil, "dpkg-deb", "--raw-extract", file, root)
	checkDocuments(t, filepath.Join(root, "usr/share/doc/ringside"))
	if platform := "linux/" + arch; platform == hostPlatform {
		checkProgram(t, root, "usr/bin/ringside", "usr/share/bash-completion/completions/ringside",
			"usr/share/zsh/vendor-completions/_ringside", "usr/share/fish/vendor_completions.d/ringside.fish")
	} else if got := read(t, root, "usr/bin/ringside"); got != platform+"\n" {
		t.Errorf("%s has the program %.20q", file, got)
	}

	fields := run(t, ".", nil, "dpkg-deb", "--field", file, "Package", "Version", "Architecture", "Depends", "Suggests")
	want := "Package: ringside\nVersion: 1.2.0\nArchitecture: " + arch + "\nSuggests: redis-server, postgresql\n"
	if fields != want {
		t.Errorf("%s:\n%s", file, fields)
	}
	for line := range strings.Lines(run(t, ".", nil, "dpkg-deb", "--contents", file)) {
		if f := strings.Fields(line); f[1] != "root/root" || f[0][0] != 'l' && f[0][4:] != "r--r--" && f[0][4:] != "r-xr-x" {
			t.Errorf("owner or mode: %s", line)
		}
	}
	unit := strings.Replace(read(t, "systemd/ringside.service"), "ExecStart=/usr/local/bin/", "ExecStart=/usr/bin/", 1)
	if got := read(t, root, "lib/systemd/system/ringside.service"); got != unit {
		t.Errorf("the unit is not that of the examples:\n%s", got)
	}
	// Without ringside.yaml, and with no link that enables it, the service cannot reach any server.
	if got := filesBelow(t, filepath.Join(root, "etc")); !slices.Equal(got, []string{"ringside/ringside.example.yaml"}) {
		t.Errorf("/etc gets %q", got)
	}
}

// checkProgram runs an installed program, and compares the completions with its own. Paths are relative to root.
func checkProgram(t *testing.T, root, program, bash, zsh, fish string) {
	t.Helper()
	program = filepath.Join(root, program)
	said(t, run(t, "/", nil, program, "version"), "ringside ", hostPlatform)
	for shell, file := range map[string]string{"bash": bash, "zsh": zsh, "fish": fish} {
		if read(t, root, file) != run(t, "/", nil, program, "completion", shell) {
			t.Errorf("%s is not the completion for %s", file, shell)
		}
	}
}

func checkDocuments(t *testing.T, dir string) {
	t.Helper()
	for _, file := range []string{
		"LICENSE", "README.md", "CHANGELOG.md", "SECURITY.md", "docs/start/install.md", "docs/ringside.yaml",
		"examples/systemd/ringside.service",
	} {
		if read(t, dir, file) != read(t, "..", file) {
			t.Errorf("%s differs in %s", file, dir)
		}
	}
	said(t, read(t, dir, "THIRD-PARTY-LICENSES"), "==== github.com/hashicorp/memberlist@v", "Mozilla Public License",
		"==== github.com/jackc/pgx/v5@v", "Permission is hereby granted")
}

// filesBelow lists all that is not a directory, in lexical order.
func filesBelow(t *testing.T, root string) (files []string) {
	t.Helper()
	err := fs.WalkDir(os.DirFS(root), ".", func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			files = append(files, path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// TestPackageVersions: whatever git describes, dpkg accepts the version, and orders it as the history does.
func TestPackageVersions(t *testing.T) {
	rig.Soak(t)
	previous := "0"
	for _, c := range []struct{ description, seconds, want string }{
		{"unknown", "99", "0.0.0+git99.unknown"},
		{"fe01234", "100", "0.0.0+git100.fe01234"},
		{"1234567", "101", "0.0.0+git101.1234567"},
		{"1234567-dirty", "101", "0.0.0+git101.1234567.dirty"},
		{"old/tag_a-2-gfe01234", "102", "0.0.0+git102.old.tag.a.2.gfe01234"},
		{"v1.2.0-rc1", "0", "1.2.0~rc1"},
		{"v1.2.0-rc1-3-gfe01234", "0", "1.2.0~rc1+3.gfe01234"},
		{"v1.2.0", "0", "1.2.0"},
		{"v1.2.0-9-gfe01234", "0", "1.2.0+9.gfe01234"},
		{"v1.2.0-10-g1234567-dirty", "0", "1.2.0+10.g1234567+dirty"},
		{"1.10.0", "0", "1.10.0"},
	} {
		got := strings.TrimSpace(run(t, "..", nil, "scripts/package-version", c.description, c.seconds))
		if got != c.want {
			t.Errorf("%s gives %s, want %s", c.description, got, c.want)
		}
		if warning := run(t, ".", nil, "dpkg", "--compare-versions", previous, "lt", got); warning != "" {
			t.Errorf("%s: %s", got, warning)
		}
		previous = got
	}
}

// TestTheVersionComesFromThisRepository: the version is the release's number, to which git adds the commits after that
// release's tag. An export that lies in another repository does not take that one's tags.
func TestTheVersionComesFromThisRepository(t *testing.T) {
	c := newCheckout(t)
	write(t, filepath.Join(c.dir, "cmd/ringside/VERSION"), "3.0.0\n", 0o644)
	c.git(t, "init", "--quiet")
	c.git(t, "add", "Makefile")
	c.git(t, "commit", "--quiet", "--message", "first")
	c.git(t, "tag", "v2.0.0")
	said(t, c.make(t, "-n", "dist"), "VERSION='3.0.0'")
	c.git(t, "tag", "v3.0.0")
	said(t, c.make(t, "-n", "dist"), "VERSION='3.0.0'")
	c.git(t, "commit", "--quiet", "--allow-empty", "--message", "second")
	said(t, c.make(t, "-n", "dist"), "VERSION='3.0.0-1-g"+c.git(t, "rev-parse", "--short", "HEAD")+"'")

	export := filepath.Join(c.dir, "export")
	rig.Must(t, os.CopyFS(filepath.Join(export, "cmd"), os.DirFS(filepath.Join(c.dir, "cmd"))))
	said(t, c.make(t, "-n", "dist", "-C", export, "-f", "../Makefile"), "VERSION='3.0.0'")
}
