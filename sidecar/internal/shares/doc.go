// Package shares says which part of the keys each cache server gets. The ring page, /ring, RING NODES and the metrics
// all take it from here, so that they agree.
//
// It is pure.
package shares
