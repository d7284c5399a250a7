package proxy

import (
	"strings"
	"testing"

	"ringside/internal/rig"
)

func TestClientsThatFit(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		files             Descriptors
		clients, privates int
		want              int
	}{
		"no budget":                        {unlimitedDescriptors, 1_000_000, 1_000_000, 1_000_000},
		"enough":                           {Descriptors{65536, 300, 1, 0}, 10000, 1024, 10000},
		"one short":                        {Descriptors{11331, 300, 1, 0}, 10000, 1024, 9999},
		"private connections with TLS":     {Descriptors{13379, 300, 3, 0}, 10000, 1024, 9999},
		"a quarter for private ones":       {Descriptors{1108, 300, 1, 0}, 10000, 1024, 600},
		"few private connections":          {Descriptors{1108, 300, 1, 0}, 10000, 10, 790},
		"a reserve that exceeds the limit": {Descriptors{256, 300, 1, 0}, 10000, 1024, 96},
	} {
		c := &Config{MaxClients: test.clients, PrivateUpstreams: test.privates}
		if got := test.files.clients(c); got != test.want {
			t.Errorf("%s: %d clients fit, want %d", name, got, test.want)
		}
		if test.files.Limit = test.files.needed(c); test.files.clients(c) != c.MaxClients {
			t.Errorf("%s: %d clients fit under the limit that is advised", name, test.files.clients(c))
		}
	}
}

// Clients and private connections draw on one budget: each can have what the other leaves, and no more.
func TestPrivateConnectionsShareTheBudget(t *testing.T) {
	t.Parallel()
	b := start(t, 1, func(*Config) {})
	b.server.SetDescriptors(Descriptors{Limit: 8 + maxLingering, PerPrivate: 1})
	var clients []*wire
	for range 5 {
		clients = append(clients, b.dial())
		clients[len(clients)-1].want("PING", "+PONG\r\n")
	}
	for _, w := range clients[:3] {
		w.want("WATCH k", "+OK\r\n")
	}
	if got := clients[3].do("WATCH k"); !strings.HasPrefix(got, "-OVERLOADED") {
		t.Errorf("a ninth descriptor for WATCH: %q", got)
	}
	if got := b.dial().rest(); got != string(tooManyClients) {
		t.Errorf("a ninth descriptor for a client: %q", got)
	}
	clients[0].want("RESET", "+RESET\r\n")
	rig.Await(t, "a private connection is closed", func() bool { return b.server.privates.Load() == 2 })
	b.dial().want("PING", "+PONG\r\n")
}

// Clients of another port draw on the same budget, and leave what is held back for private connections.
func TestAnotherPortBorrowsFromTheBudget(t *testing.T) {
	t.Parallel()
	b := start(t, 1, func(*Config) {})
	b.server.SetDescriptors(Descriptors{Limit: 8 + maxLingering, PerPrivate: 1, Lendable: 100})
	first := b.dial()
	first.want("PING", "+PONG\r\n")
	if !b.server.Borrow(5) || b.server.Borrow(1) {
		t.Fatal("of 8 descriptors, a client has 1 and 2 are held back: want 5 lent, and no more")
	}
	first.want("WATCH k", "+OK\r\n")
	b.dial().want("PING", "+PONG\r\n")
	if got := b.dial().rest(); got != string(tooManyClients) {
		t.Errorf("a ninth descriptor for a client: %q", got)
	}
	b.server.Return(5)
	b.dial().want("PING", "+PONG\r\n")
}
