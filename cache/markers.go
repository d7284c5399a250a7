package cache

import "strings"

// readyName is the key in which a server records that it was made ready; package handover writes it.
const readyName = Prefix + "ready"

// Markers returns the names of the keys that ringside keeps on every cache server, however empty.
func Markers() []string { return []string{markerName, readyName} }

// IsBookkeeping reports whether a key is one of ringside's own that is no copy of a row, and whether such a key
// usually has an expiry.
func IsBookkeeping(name string) (is, expires bool) {
	if _, _, _, entry := ParseName(name); entry || !IsOwn(name) {
		return false, false
	}
	lasts := name == markerName || name == readyName ||
		strings.HasPrefix(name, closedMarker("")) || strings.HasPrefix(name, Prefix+"copied:")
	return true, !lasts
}
