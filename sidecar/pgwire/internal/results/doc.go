// Package results answers SELECTs from cached results, and fills the cache (promise P3).
//
// Catalogs has what all clients share: a snapshot of the catalogs, by which package cacheable judges statements, and a
// profile of each role under its settings. Read is one worker's lookup:
//
//  1. It fetches the tokens that the statement needs (needs.go), and the result, in one round.
//  2. If the result's stamps are the tokens, it is a hit.
//  3. Otherwise the statement goes to its shards, and its answer is stored with the tokens of step 1.
//
// # Invariants
//
//   - A result is stored only with tokens that were fetched before its statement was sent, none of them poison.
//   - A snapshot is read after the token of the catalogs, and judges only for readers that find their cache
//     server's copy of it unchanged.
//   - It lasts for as long as the polls confirm it, and then no shard is asked. A change that they tell of ends it
//     within changeGrace, unless such changes come so often that reading the catalogs would burden the shards.
//   - A key has all else that the answer depends on: text, values, formats, role, settings, the last flush, and the
//     versions of the definitions that it uses. So only a role's own success can give it a result.
//   - A result is stored only if each session that has computed it confirms the snapshot's definitions, so that after
//     direct DDL it is at most late, and never one of another client's settings (confirmation.go).
//   - Any failure of the cache sends the statement to its shards.
//
// Cache and Read belong to one event loop.
package results
