// Package proxy is what the application sees: a Redis server on localhost.
//
// One worker per event loop owns its client connections and its own upstream connections to each cache server, one for each
// protocol version and database that clients use. Nothing on a loop blocks: a worker's state is touched on its loop
// only.
//
//	client --parse--> dispatch --+-- plain key ------> upstream (one write per turn) --> reply, in order
//	                             +-- row, read ------> upstream GET of its entry --hit--> reply, in order
//	                             |                         `--miss--> goroutine: Rows.Read --> back on the loop
//	                             +-- row, write -----> goroutine: Rows.Write --> back on the loop
//	                             `-- about the connection or the ring: answered here
//
// One table says what the proxy does with each command (commands.go), and one function says where a plain key goes
// (route.go). What the table lacks is learned from the servers' COMMAND (learner.go), judged command by command
// (servertable.go), and offered where all servers of a database have it (offer.go, findcommand.go).
//
// The worker dispatches and routes. Each further feature is a part of it with its own state (parts.go):
//
//	wholeDatabases  database.go, whole*.go    SELECT, and databases that live on one server
//	transactor      transaction.go, exec*.go  MULTI and WATCH; splitmulti.go divides one among servers
//	sweeper         sweeper.go                commands about all keys
//	hub             topic.go, publish.go      pub/sub: subscribed on every server, published on one
//	tracker         track*.go                 CLIENT TRACKING
//	near            near*.go                  the near cache: hot keys from the loop's own memory
//	ringChange      handover.go               hand-overs of plain keys
//	openings        await.go                  commands that wait for a handshake
//	missing         missing.go                rows that the cache does not have
//	surveyor        survey.go, info.go        INFO and CONFIG, from one survey of the cache servers at a time
//	roster, pause   roster.go, pause.go       the clients, and the commands about them
//	slowlog, meter  slowlog.go, activity.go   SLOWLOG, LATENCY, and the sidecar's own figures in INFO
//
// A Reader (reader.go) is a worker without clients, which reads rows for the SQL port on that port's loop.
//
// What it promises: replies come in the order of the requests, each to the connection that asked (a request holds its client, and
// both outlive neither's connection); an upstream that timed out is closed and never reused, so no reply can be taken for another's;
// "could not ask" is an error, never nil (P7); one bad command costs one error, only broken framing ends a connection (P8); every queue
// and buffer has a limit (P6). Commands of one connection on one row take effect in their order.
//
// A client that goes beyond that has a session (session.go): a transaction, queued here and sent as one piece; a connection of its own to a
// cache server, for WATCH and for commands that wait; subscriptions, whose messages come by one feed from each server for all clients of
// the loop (topic.go). Whatever goes by another connection than what came before waits until nothing is owed, and what follows waits for it.
//
// What is about all cache servers is a task (task.go), several steps on the loop: SCAN, the sweeps (KEYS, DBSIZE, FLUSHALL: sweep.go), scripts.
// While the ring changes, the cache server that lost vnodes decides who serves their plain keys (handover.go). A worker has a gate then, by which
// each command goes on, waits or is refused (admit.go), and a key that its former owner may still have is settled before its new owner is asked for
// it (settle.go). Each connection that carries plain keys says by which topology, and is of use only when the server is the process that the
// topology names and knows of no newer one (greeting.go); until then a command stays in its client's input (await.go). Rows have rules of their
// own: their shard decides.
//
// An outage of a cache server closes the clients that depend on it alone (unreachable.go), and a silent server that
// keeps its keys is waited for by the clients that have used no other (stall.go, affinity.go). Users and their rights
// are in users.go, and WAIT in wait.go.
//
// Loops share the scripts that clients have loaded (scripts.go) and the commands that were learned.
//
// The package speaks neither to other sidecars nor to PostgreSQL. Misses and writes go through the interfaces in
// config.go, so that it can be tested without either.
//
// # Connections and replies
//
// Clients share their loop's connections to the cache servers, except during WATCH and blocking commands. Replies to a
// pipeline wait briefly for each other, so that they leave in one write. A large reply is streamed to the client, but a
// large request is buffered before it is forwarded. An MGET is split completely before any part is sent, so that the
// keys on one server are read at one instant. TLS to a cache server runs in goroutines beside the loop, which adds
// copies and wake-ups. A hit of a row allocates nothing.
//
// # The near cache
//
// A loop fetches copies of hot keys on one tracking connection to each cache server (near.go). It drops a copy at its
// invalidation, and all copies when that connection ends. L is the lease:
//
//	reader's loop                       cache server                  writer
//	   | PING, sent at t ------------------->|                           |
//	   |<---------------------------- PONG --|                           |
//	   | serves copies until t + L           |<----- delete, at d > t ---|
//	   |<----- invalidation, perhaps late ---|                           | waits
//	   |                                     |                           | acknowledges at d + L
//
// The server sends replies and invalidations in one order. So the reply to a request that was sent at t follows every
// invalidation from before t. A later deletion is not acknowledged before t + L. No list of readers is needed, and a
// sidecar that is cut off stops serving by itself. The lease allows clock rates to differ by 10%.
//
// Each loop renews its lease while keys are read. A loop that has been idle needs a round trip first, so rare reads
// gain nothing. When a lease has run out, reads of rows wait for one PING instead of sending a GET each. Each loop, and
// the SQL port, has an equal share of near_memory. A small share lowers the size of the largest value.
//
// A row's copy is fetched only if package rowroute allows its entry. It is served while the topology and the shard's
// view stay the same, the confirmation has not expired, and the outbox does not list the row. The outbox keeps a row
// for one lease after its entry is deleted, since its write may be acknowledged already.
//
// Every writer must wait before any reader relies on that. So the topology stores the readers' lease and the writers'
// wait separately. Turning the near cache on raises the wait first, and turning it off lowers the lease first. The
// second step follows when no sidecar can act by an earlier topology:
//
//   - For a keyspace, the shards' views show that, and the steps are 2 x view_ttl apart.
//   - For a prefix, the markers and the names of the connections show it, as in a hand-over. A sidecar that lags loses
//     its connections to the cache servers, and its blocked commands fail as in an outage.
package proxy
