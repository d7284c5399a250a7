// Package backend is one session on a shard, and the replies that it owes.
//
// A Backend sends without waiting. It queues the replies that it is owed, and relays, collects or discards each one as
// it arrives (replies.go). So a client's pipeline stays a pipeline, and the sidecar's own statements travel in it. Only
// the methods of wait.go block. The package knows the protocol, and nothing of transactions or of routing.
//
// Clients see the home shard's OIDs for the types that are not built in, whichever shard answers (types.go).
package backend
