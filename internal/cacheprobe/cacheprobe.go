package cacheprobe

import (
	"context"
	"time"
)

// Reader has string keys read by the probes. Its methods are called by one goroutine for each server, between two
// probes, and must not block.
type Reader interface {
	// Keys returns the keys that the next probe of a server is to read. The slice must not change afterwards.
	Keys(server string) []string
	// OnReading takes what a probe has read. There is no call for a probe that failed or had no keys, nor for one of a
	// server whose data may have been replaced by an older copy within the generation.
	OnReading(Reading)
}

// Reading is the values of some keys at one moment, which lies after Sent.
type Reading struct {
	Server string
	// Gen is the server's generation. A restart or a failover begins a new one, and may bring older values back.
	Gen    uint64
	Keys   []string
	Values []string  // in the order of Keys; empty for a key that is missing, or is no string
	Sent   time.Time // taken just before the probe was sent
}

// Options say what one probe is to do. The zero value is a full probe without further keys.
type Options struct {
	// Brief lets the probe leave out the write, and mostly INFO too, while it finds nothing changed.
	Brief bool
	// Keys are read in one MGET with the server's marker.
	Keys []string
	// OnValues is called with the values of Keys before a successful probe returns, unless there are none. trusted says
	// that they come from the process that the topology names, and that its entries may be read.
	OnValues func(values []string, trusted bool)
}

type optionsKey struct{}

// WithOptions returns a context for one probe.
func WithOptions(ctx context.Context, o Options) context.Context {
	return context.WithValue(ctx, optionsKey{}, o)
}

// OptionsOf returns the options in ctx, or the zero value.
func OptionsOf(ctx context.Context) Options {
	o, _ := ctx.Value(optionsKey{}).(Options)
	return o
}
