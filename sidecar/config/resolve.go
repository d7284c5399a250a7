package config

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"regexp"
	"strings"
)

// maxSecret bounds a file that holds one value, in bytes.
const maxSecret = 64 << 10

var (
	// fileOrEnv matches env:NAME and file:PATH. "ENV:" must be followed by a name, since it may begin a password.
	fileOrEnv = regexp.MustCompile(`(?s)^(?:(env|(?i:file)):(.*)|((?i:env)):([A-Za-z_]\w*))$`)
	// hostNamedSo matches the address of a host whose name is env or file.
	hostNamedSo = regexp.MustCompile(`^(?i:env|file):[0-9]+$`)
	// shellVariable matches a value that is $NAME and nothing else.
	shellVariable = regexp.MustCompile(`^\$([A-Z_][A-Z0-9_]*)$`)
	// foreignPlaceholder matches what a shell, Kubernetes or a template was meant to replace, and a ${ without its }.
	foreignPlaceholder = regexp.MustCompile(
		`(^|[:=@/ '])(\$[A-Za-z_]\w*|\$\([^)]+\)|\{\{[^}]*\}\})($|[:@/ ?&'])|(^|[^$])\$\{[^}]*$`)
	curlyQuoted = regexp.MustCompile(`^[“”„‘’].*[“”‘’]$`)
)

// resolve returns what the scalar at path stands for: it follows env:NAME and file:PATH, or else expands ${NAME}. What
// comes from a variable or a file is final. Errors name the reference, never what it led to.
func (d *decoder) resolve(path, text string, quote quoter) (string, error) {
	if isPattern(path) { // "file:{id}" is a pattern like any other
		if strings.Contains(patternPlaceholder.ReplaceAllString(text, ""), "${") {
			d.doubts[path] = "the $ before its field is part of the keys: a field is {name}, and a variable is ${NAME}"
		}
		return expand(text, patternPlaceholder, d.machine.getenv, verbatim)
	}
	if m := fileOrEnv.FindStringSubmatch(text); m != nil && !(isAddress(path) && hostNamedSo.MatchString(text)) {
		if strings.EqualFold(m[1], "file") {
			return d.fromFile(m[2])
		}
		return d.fromEnv(m[2] + m[4])
	}
	if m := shellVariable.FindStringSubmatch(text); m != nil && d.machine.getenv(m[1]) != "" {
		return d.fromEnv(m[1])
	}
	if foreignPlaceholder.MatchString(text) {
		d.doubts[path] = "what looks like a variable in it is taken as it stands: write ${NAME} or env:NAME"
	}
	return expand(text, placeholder, d.machine.getenv, quote)
}

func isPattern(path string) bool { return strings.HasSuffix(path, ".pattern") }

func isAddress(path string) bool { return isCacheAddress(path) || parent(path) == "gossip.join" }

func isOwnAddress(path string) bool {
	return strings.HasSuffix(path, ".listen") || path == "gossip.advertise"
}

func isCacheAddress(path string) bool { return strings.HasSuffix(path, ".addr") }

func (d *decoder) fromEnv(name string) (string, error) {
	value := d.machine.getenv(name)
	switch {
	case value != "":
		return value, nil
	case name == "" || hostName.MatchString(name):
		return "", unsetError(name)
	}
	// It may be the value itself, which a script has put there.
	return "", errors.New("has no name of a variable after env: write env:NAME or ${NAME}")
}

func (d *decoder) fromFile(written string) (string, error) {
	path, err := expand(written, placeholder, d.machine.getenv, verbatim)
	if err != nil {
		return "", err
	}
	content, err := readFile(d.relative(path), maxSecret)
	if err != nil {
		if pathError, ok := errors.AsType[*fs.PathError](err); ok {
			err = pathError.Err
		}
		return "", fmt.Errorf("refers to the file %s: %w", Redact(written), err)
	}
	d.sources.note(d.relative(path), content)
	// Editors and echo add a byte order mark and a last newline, which are not meant to be part of the value.
	value := strings.TrimSuffix(strings.TrimSuffix(strings.TrimPrefix(string(content), "\ufeff"), "\n"), "\r")
	if value == "" {
		return "", fmt.Errorf("refers to the file %s, which is empty", written)
	}
	return value, nil
}

// doubtPadded warns of white space around a secret that comes from a file or a variable, where nobody sees it. The
// secret keeps it, since a server may have been given the same file.
func (d *decoder) doubtPadded(path, written, secret string) {
	if secret != written && secret != strings.TrimSpace(secret) {
		d.doubts[path] = "its secret begins or ends with a space or a line break, which is part of it: " +
			"remove that from the file or the variable, unless it is meant"
	}
}

// relative makes a path of the file relative to the file's folder, or to the home directory if it begins with ~/.
func (d *decoder) relative(path string) string {
	if home := d.machine.getenv("HOME"); home != "" && strings.HasPrefix(path+"/", "~/") {
		return filepath.Join(home, path[1:])
	}
	return d.beside(path)
}

// beside makes a path relative to the file's folder.
func (d *decoder) beside(path string) string {
	if path == "" || filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(filepath.Dir(d.file), path)
}

func (d *decoder) relativeTLS(t *TLS) {
	if t != nil {
		t.CA, t.Cert, t.Key = d.relative(t.CA), d.relative(t.Cert), d.relative(t.Key)
	}
}
