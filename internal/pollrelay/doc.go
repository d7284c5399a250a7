// Package pollrelay passes the answers of a shard's polls from a few sidecars to all others, through the cache servers.
// It knows an answer only as bytes.
//
// An answer counts from when the shard was asked (promise P3). Sidecars share no clock, and a poller may be paused
// anywhere, so a follower works out a date of its own, which may be too early and is never too late:
//
//  1. A poller appends a random ticket to the shard's list on a cache server, and waits for the acknowledgement.
//  2. It asks the shard.
//  3. It stores the answer on that server, sealed together with the ticket.
//  4. A follower reads the list and the answer with each probe of the server. It notes the list's newest ticket, and
//     when the probe was sent.
//  5. It dates an answer by the last probe whose newest ticket precedes the answer's in the present list. That probe
//     was sent before step 1.
//
// A list that is evicted, flushed or set back lacks one of the two tickets, so the answer has no date and is not used.
// The keys are named after the server's process and generation, so nobody reads them on a replica, which lags.
// TestSearchOfTheRelay checks these rules.
//
// The relay only saves work. A follower without a fresh answer asks the shard itself.
//
// # Pollers and followers
//
// The pollers are the first three by name among the sidecars with the same revision, ports and keyspaces. So a rolling
// release has two sets of pollers for a while. At the default view_ttl, a poller asks each shard 2.5 times a second. It
// stores each answer on two cache servers.
//
// A follower polls the shard itself in three cases: while it has no answer younger than 0.9 x view_ttl, while its SQL
// clients have sessions, and once after the shard has restarted. A view_ttl below 1 s leaves no time for the relay, so
// each sidecar then polls.
package pollrelay
