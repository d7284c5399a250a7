package shard

import (
	"errors"
	"testing"
)

func TestCause(t *testing.T) {
	const noTLS = "tls error: server refused TLS connection"
	for text, want := range map[string]string{
		"one line":                                      "one line",
		"failed:\n\ta: refused\n\ta: refused":           "failed: a: refused",
		"failed:\n\ta: " + noTLS + "\n\ta: password":    "failed: a: password",
		"failed:\n\ta: " + noTLS + "\n\tb: " + noTLS:    "failed: a: " + noTLS + "; b: " + noTLS,
		"failed:\n\ta: gone\n\ta: gone\n\tb: a standby": "failed: a: gone; b: a standby",
	} {
		if got := Cause(errors.New(text)); got != want {
			t.Errorf("%q gives %q, want %q", text, got, want)
		}
	}
}
