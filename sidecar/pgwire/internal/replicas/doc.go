// Package replicas runs a cacheable SELECT on a standby of its shard, so that the primary only gives its WAL position
// (promise P3). Reader.Run takes these steps:
//
//  1. It chooses a replica that has kept up lately, and that has admitted the client's role.
//  2. It waits until the replica has replayed a position that the primary gave after the call. Statements that arrive
//     together share that question (replica.go).
//  3. It takes a session of the client's role from the replica's budget (login.go).
//  4. It runs the statement there in a transaction of its own, and collects the whole answer (execution.go).
//
// The position of step 2 counts only on the primary's timeline.
//
// The caller treats the answer as it does a hit. After a Refusal the client has seen nothing, and the statement goes to
// the primary.
//
// # Invariants
//
//   - An answer has all that the primary had committed when Run was called. The tokens of its result were read before.
//   - It is computed by the server that has replayed that position, while that is a standby, and while the shard owns
//     the statement's rows.
//   - It is computed under the definitions by which the statement was judged, and under the settings that the client
//     would have on the primary. A standby has a configuration of its own, so its sessions are compared.
//   - A session keeps nothing of a client: all settings are local, and each transaction is rolled back.
//   - No error of a replica reaches a client. The primary gives the statement's own error again.
//   - A replica that lags or is silent delays a statement by about patience. After that no statement waits for it until
//     it has passed a trial in the background.
//
// Everything belongs to one event loop.
package replicas
