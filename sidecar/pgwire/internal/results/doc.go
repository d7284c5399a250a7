// Package results answers SELECTs from cached results, and fills the cache. It keeps promise P3, "no stale read", of
// docs/design/architecture.md.
//
// # Types
//
//	Catalogs  one for the sidecar; builds snapshots from the shards' system catalogs (shared.go)
//	Cache     one for each event loop; keeps that loop's snapshots up to date (cache.go, snapshot.go)
//	Read      one for each worker; looks up one statement at a time, and stores its answer after a miss (read.go)
//	Premises  let a standby run a statement that has missed (premises.go)
//
// Cache and Read belong to one event loop. Catalogs is safe for concurrent use.
//
// # A lookup
//
//  1. Read checks that the statement is cacheable under the current snapshot and the client's profile (plan.go).
//  2. It fetches the tokens on which the statement depends (needs.go), and the stored result, in one round trip.
//  3. If the result's stamps equal the tokens' values, the lookup is a hit.
//  4. Otherwise the statement goes to its shards, and Read stores the answer with the values of step 2 (store.go).
//
// # Terms
//
//   - A token is a cache entry with a random value, which a write invalidates (package tabletoken). A table has its
//     own token for all writes, a token for each value of a keyed column, and a bulk token for writes whose values are
//     not reported. A read is narrowed if it depends on tokens of values instead of the table's own token.
//   - The catalog token is the token that DDL invalidates. Each cache server has an independent copy of it.
//   - A result's stamps are the values that its tokens had before its statement was sent.
//   - A snapshot is what the system catalogs and the topology say about the cached tables. Package cacheable decides
//     from it whether a statement is cacheable. A check builds a new snapshot, or renews the last one.
//   - A scope is the set of shards that a snapshot covers: the home shard, or all shards.
//   - A profile is what the home shard reports for one role under one set of settings: the search path, the
//     memberships and the formats of values.
//   - A shape is a statement without its literal values. A shaping setting is one that may change an answer.
//   - Locals are the settings of the client's transaction, from SET LOCAL or set_config.
//   - A bypass sends a statement to its shards without using the cache. Its reason is a text for the user.
//   - The polls are the periodic queries by which the sidecars notice that a shard's system catalogs have changed.
//   - Direct DDL and direct writes are those that reach a shard without passing through a sidecar.
//
// # Invariants
//
//   - A result is stored only with token values that were fetched before its statement was sent. None of them is a
//     write intent.
//   - A snapshot is read after the catalog token. A reader uses the snapshot only if it finds its cache server's copy
//     of that token unchanged.
//   - A snapshot lasts for as long as the polls confirm it, and no shard is asked meanwhile. A change that the polls
//     report ends it within changeGrace, unless such changes come so often that reading the system catalogs would
//     burden the shards.
//   - A result's key covers everything besides the tokens that the answer depends on: text, values, formats, role,
//     settings, the last flush, and the versions of the definitions that it uses. So a role is served only results of
//     statements that have succeeded for that same role. The text in a key has no comments.
//   - A result is stored only if each session that has computed it confirms the snapshot's definitions. So after direct
//     DDL a result is at most late, and was never computed under another client's settings (confirmation.go).
//   - With several shards, no snapshot is newer than the schema by which statements are routed. So a result has the
//     rows of all shards that its definitions call for.
//   - Any failure of the cache sends the statement to its shards.
//
// # Confirming a miss
//
// A snapshot can be seconds behind direct DDL, and a new policy may read a setting that the key leaves out. A session
// confirms the snapshot by a checksum of the relations, views, functions, operators and casts that the statement may
// use. That question shares the statement's round trip, except after a statement on several shards. A difference from
// the snapshot has the system catalogs read early.
//
// # Waiting for another reader
//
// A reader waits for another reader's run of a slow statement for at most half of its statement_timeout or
// lock_timeout. It does not wait if its transaction has a session, whose locks could block that run.
//
// # Descriptions and profiles
//
// A statement's description is an entry like a result, and depends on the catalog token alone. A session that runs the
// statement later describes it again, and the sidecar compares the two.
//
// The sidecar asks a session for a profile again when a poll tells of other system catalogs, roles or server settings,
// and every 4 s while polls tell nothing. It gives that session the locals too, and so learns whether a server accepts
// them, and what set_config returns. The client's own statement then waits with its BEGIN until a read misses.
package results
