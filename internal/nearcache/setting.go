package nearcache

import (
	"fmt"
	"strings"
	"time"
	"unicode/utf8"
)

// The bounds of the settings.
const (
	MinLease  = time.Millisecond
	MaxPrefix = 256 // bytes
	// MaxSettings bounds their number, because each write of a plain key is compared with all prefixes.
	MaxSettings = 64
)

// Keys names the keys of one setting. Exactly one field is set.
type Keys struct {
	Keyspace string `json:"keyspace,omitempty"` // its rows
	Prefix   string `json:"prefix,omitempty"`   // the plain keys of database 0 that begin with it
}

func (k Keys) String() string {
	if k.Kind() == Rows {
		return "keyspace " + k.Keyspace
	}
	return fmt.Sprintf("prefix %q", k.Prefix)
}

// Kind tells rows from plain keys.
type Kind uint8

// The kinds, and their number.
const (
	Rows Kind = iota
	Plain
	Kinds
)

// Kind returns the kind of the keys.
func (k Keys) Kind() Kind {
	if k.Keyspace != "" {
		return Rows
	}
	return Plain
}

// Setting is the lease that an operator wants for some keys; 0 turns the near cache off for them.
type Setting struct {
	Keys
	Lease time.Duration `json:"lease"`
}

// CheckLease says what is wrong with a lease that is to turn the near cache on. The text follows the lease's name.
func CheckLease(lease, viewTTL time.Duration) error {
	if lease < MinLease || lease > viewTTL/2 {
		return fmt.Errorf("is %v: it must be from %v to %v, which is half of view_ttl", lease, MinLease, viewTTL/2)
	}
	return nil
}

// CheckPrefix says what is wrong with a prefix. The text follows the prefix's name.
func CheckPrefix(prefix string) error {
	switch {
	case prefix == "" || len(prefix) > MaxPrefix:
		return fmt.Errorf("has %d bytes: it must have 1 to %d", len(prefix), MaxPrefix)
	case strings.HasSuffix(prefix, "*"):
		return fmt.Errorf("is %q: a prefix is not a pattern, so leave the * out", prefix)
	case strings.HasPrefix(prefix, "rs:"):
		return fmt.Errorf("is %q: such keys are ringside's own; to keep rows near, name their keyspace", prefix)
	case !utf8.ValidString(prefix): // the topology is JSON, which would replace the other bytes
		return fmt.Errorf("is %q: it must be UTF-8", prefix)
	}
	return nil
}
