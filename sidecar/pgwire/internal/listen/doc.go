// Package listen lets the SQL clients that LISTEN share sessions, and hear the notifications of all shards.
//
// A transaction on the home shard runs in a session that listens to the client's channels. So the server decides what
// LISTEN, UNLISTEN and pg_listening_channels() do, wherever they stand. Between its transactions the client hears its
// channels through a relay, and needs no session.
//
// Both sessions read the server's one queue of notifications, each at its own pace. So a change from one to the other
// takes place at a mark in that queue:
//
//  1. Both listen to the client's channels, and to the relay's channel for marks.
//  2. The client's session sends a mark.
//  3. The client gets what the old one receives before the mark, and then what the new one receives after it.
//
// # Invariants
//
//   - A listener gets each notification of the home shard once and in order, or is disconnected.
//   - A listener that may have missed a notification of another shard is disconnected.
//
// Everything belongs to the event loop.
package listen
