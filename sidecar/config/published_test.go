package config

import "testing"

func TestWhichSecretsArePublished(t *testing.T) {
	for text, want := range map[string]bool{
		"change-me-admin": true,
		"cmluZ3NpZGUgZXhhbXBsZSBrZXksIGNoYW5nZSBtZSE=": true,
		"postgres://ringside:change-me@pg/app":         true,
		"host=pg password='change-me' user=a":          true,
		"redis://:change-me@cache:6379":                true,
		"":                                             false,
		"change-me-4f9c1e":                             false,
		"host=pg password=change-me-4f9c1e":            false,
		"postgres://change-me@pg/change-me":            false,
	} {
		if got := isPublished(text); got != want {
			t.Errorf("%q: got %v", text, got)
		}
	}
}
