// Package cacheprobe has what a caller can ask of the probe of a cache server, and what it gets back.
//
// Each sidecar probes each cache server five times a second. A Reader has its keys read by those probes, which costs no
// further command. Options travel in the context of cache.Watcher.Look, as the hooks of net/http/httptrace do, so that
// they are no part of that package's API.
//
// The package is pure.
package cacheprobe
