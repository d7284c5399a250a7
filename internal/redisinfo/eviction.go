package redisinfo

import "strings"

// EvictsFreely reports whether a server's operator has said that its keys may go: its maxmemory-policy is allkeys-*,
// or it is volatile-* and the server is disposable. Being full is the normal state of such a server.
func EvictsFreely(policy string, disposable bool) bool {
	if strings.HasPrefix(policy, "allkeys-") {
		return true
	}
	return disposable && strings.HasPrefix(policy, "volatile-")
}
