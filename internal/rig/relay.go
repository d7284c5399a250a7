package rig

import (
	"net/url"
	"testing"

	"ringside/internal/local/relay"
)

// These are described in package relay.
type (
	Relay     = relay.Relay
	Direction = relay.Direction
	Copier    = relay.Copier
	Tap       = relay.Tap
)

// The directions.
const (
	ToServer = relay.ToServer
	ToClient = relay.ToClient
)

// NewRelay listens until the test ends. tap may be nil.
func NewRelay(t testing.TB, target string, tap Tap) *Relay {
	t.Helper()
	r, err := relay.Listen(target, tap)
	Must(t, err)
	t.Cleanup(r.Close)
	return r
}

// RelayDSN puts a Relay before the server of a PostgreSQL URL, and returns the URL that leads through it.
func RelayDSN(t testing.TB, dsn string, tap Tap) (*Relay, string) {
	t.Helper()
	u, err := url.Parse(dsn)
	Must(t, err)
	r := NewRelay(t, u.Host, tap)
	u.Host = r.Addr()
	return r, u.String()
}

// Observe is relay.Observe.
func Observe(before func(chunk []byte) error) Copier { return relay.Observe(before) }
