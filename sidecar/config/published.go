package config

import (
	"regexp"
	"slices"
)

// publishedPassword matches a connection string or a Redis URL with the password of the released examples.
var publishedPassword = regexp.MustCompile(`:change-me@|password\s*=\s*'?change-me(['&\s]|$)`)

// isPublished reports whether a secret, or the password in a connection string, stands in the examples of a release.
func isPublished(text string) bool {
	secrets := []string{
		"change-me", "change-me-too", "change-me-admin", "change-me-metrics",
		"cmluZ3NpZGUgZXhhbXBsZSBrZXksIGNoYW5nZSBtZSE=",
	}
	return slices.Contains(secrets, text) || publishedPassword.MatchString(text)
}

// doubtPublished warns of a published secret. That is no fault, since a cluster that runs with one must keep starting.
func (d *decoder) doubtPublished(path, text string) {
	if isPublished(text) {
		d.doubts[path] = "its secret is published in ringside's examples, and protects nothing: " +
			"make a new one with openssl rand -base64 32"
	}
}
