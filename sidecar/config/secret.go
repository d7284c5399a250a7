package config

import (
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strings"

	"ringside/sidecar/config/internal/section"
)

// masked stands for a secret wherever one would be printed.
const masked = section.Masked

// Secret is text that must not be printed: every formatting verb, and JSON and YAML, show it masked. string(s) is the secret.
type Secret = section.Secret

// DSN is a PostgreSQL connection string. It prints itself with its passwords masked. string(d) is the whole.
type DSN string

func (d DSN) String() string { return maskDSN(string(d)) }

// Format masks for every verb.
func (d DSN) Format(f fmt.State, _ rune) { _, _ = f.Write([]byte(d.String())) }

// MarshalText is what encoders use.
func (d DSN) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

var (
	uriScheme = regexp.MustCompile(`^postgres(ql)?://`)
	// keyValue is one setting of the other form: key = value, or key = 'quoted \' value'.
	keyValue = regexp.MustCompile(`(?s)([A-Za-z_]+)\s*=\s*('(?:[^'\\]|\\.)*'|(?:[^\s'\\]|\\.)*)`)
)

// parseURI takes a connection URI apart. Unlike other URIs it may list several hosts, each with its own port or none: u.Host is the whole list.
func parseURI(dsn string) (u *url.URL, err error) {
	begin := len(uriScheme.FindString(dsn))
	end := len(dsn)
	if n := strings.IndexAny(dsn[begin:], "/?#"); n >= 0 {
		end = begin + n
	}
	begin += strings.LastIndexByte(dsn[begin:end], '@') + 1
	hosts := dsn[begin:end]
	for host := range strings.SplitSeq(hosts, ",") {
		if u, err = url.Parse(dsn[:begin] + host + dsn[end:]); err != nil {
			return nil, err
		}
	}
	u.Host = hosts
	return u, nil
}

// checkDSN says whether text has the form of a connection string, without quoting it. What it names is for the database driver to check.
func checkDSN(dsn string) error {
	const rule = "must be a PostgreSQL connection string, such as postgres://user@host:5432/database"
	if uriScheme.MatchString(dsn) {
		if _, err := parseURI(dsn); err != nil {
			return errors.New(rule + "; special characters in a password are written as %XX")
		}
		return nil
	}
	if checkKeyValues(dsn) != nil {
		return errors.New(rule + ", or \"host=... dbname=...\"")
	}
	return nil
}

func checkKeyValues(dsn string) error {
	if !keyValue.MatchString(dsn) || strings.TrimSpace(keyValue.ReplaceAllString(dsn, "")) != "" {
		return errors.New("is no list of key=value pairs")
	}
	return nil
}
