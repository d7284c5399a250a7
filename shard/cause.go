package shard

import (
	"slices"
	"strings"
)

// Cause returns the text of an error in one line. The driver gives a line to each attempt to connect, and with
// sslmode=prefer it makes two for each address. Cause leaves out the repetitions, and the refusal of TLS if the attempt
// without it has failed for a reason of its own.
func Cause(err error) string {
	head, rest, several := strings.Cut(err.Error(), "\n\t")
	if !several {
		return head
	}
	attempts := slices.Compact(strings.Split(rest, "\n\t"))
	withoutTLS := func(attempt string) bool { return strings.HasSuffix(attempt, "server refused TLS connection") }
	if others := slices.DeleteFunc(slices.Clone(attempts), withoutTLS); len(others) > 0 {
		attempts = others
	}
	return head + " " + strings.Join(attempts, "; ")
}
