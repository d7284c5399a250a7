// Package listen lets the SQL clients that LISTEN share sessions, and receive the notifications of all shards.
//
// A transaction on the home shard runs in a session that listens to the client's channels. So the server decides what
// LISTEN, UNLISTEN and pg_listening_channels() do, wherever they appear. Between its transactions the client receives
// its notifications through a relay, and needs no session of its own.
//
// # Types
//
//	Listener  one for each client; knows its channels, and from which session it gets notifications (listener.go)
//	relay     a session that listens for many clients with the same shard, user and encoding (relay.go)
//	Relays    one for each event loop; knows all its listeners, and starts and ends their relays (relay.go)
//
// Package txn implements Client, Session and Pool. Everything belongs to the event loop.
//
// # Changing the source
//
// A client's source is the session whose notifications of the home shard it gets: its own, or a relay.
// Listener.TakeOver changes the source to the client's own session before a transaction, and Listener.HandOver changes
// it to a relay afterwards. Both sessions read the server's one queue of notifications, each at its own pace. So the
// change takes place at a mark, which is a notification on a private channel of the relay:
//
//  1. Both sessions listen to the client's channels, and to the relay's channel for marks.
//  2. The client's session sends a mark.
//  3. The client gets what the old source receives before the mark, and then what the new source receives after it.
//
// Notifications of the other shards reach the client through relays, also during its transactions.
//
// # Invariants
//
//   - A listener gets each notification of the home shard once and in order, or is disconnected.
//   - A listener that may have missed a notification of another shard is disconnected.
package listen
