// Package zipf draws the keys of a load by Zipf's law. Unlike math/rand, it allows exponents of 1 and below, which are
// those of real caches.
package zipf
