// Package engine tests the SQL port with sidecars inside the test's process, and so under the race detector.
//
// The golden files in testdata record what statements cost: the route, the messages that each shard is sent, and the
// round trips. testdata/README.md describes them. The other tests run statements across shards from concurrent clients.
package engine
